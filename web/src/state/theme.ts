// Light or dark: as the system has it, until the user chooses the other.

import { Observable } from "../observable";

const system = matchMedia("(prefers-color-scheme: dark)");
export const dark = new Observable(false);

function apply() {
  const theme = localStorage.getItem("theme") ?? (system.matches ? "dark" : "light");
  document.documentElement.style.colorScheme = theme;
  dark.set(theme === "dark");
}

export function toggleTheme() {
  if (dark.value !== system.matches) localStorage.removeItem("theme");
  else localStorage.setItem("theme", dark.value ? "light" : "dark");
  apply();
}

system.addEventListener("change", apply);
apply();
