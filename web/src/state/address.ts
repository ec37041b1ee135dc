// The page's own address, which is in the fragment: `#/services/web/logs`.

import { Observable } from "../observable";

function read(): string[] {
  try {
    return location.hash.startsWith("#/")
      ? location.hash.slice(2).split("/").map(decodeURIComponent)
      : [];
  } catch {
    return ["unknown"];
  }
}

/** The section, the object and the tab. */
export const address = new Observable(read());

addEventListener("hashchange", () => {
  // A new link of `shoal ui` differs from the present address only in its fragment.
  if (location.hash.startsWith("#code=")) location.reload();
  else address.set(read());
});

export const href = (...parts: string[]) => `#/${parts.map(encodeURIComponent).join("/")}`;

export const go = (...parts: string[]) => void (location.hash = href(...parts));
