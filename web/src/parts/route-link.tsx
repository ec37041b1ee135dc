// A route's name as a link to the site, and its share of errors.

import { percent, printable } from "../format";
import { type Counts, errorShare, NOTABLE_ERROR_SHARE } from "../state/routes";
import { type Route, routeUrl } from "../state/routes";

/** Opens the site in a new tab. A name with a wildcard stands for many sites, and is only text. */
export function RouteLink({ route }: { route: Route }) {
  const url = routeUrl(route.Spec);
  // A long name may wrap after a dot, or before a slash.
  const name = printable(route.Name)
    .split(/(?<=\.)|(?=\/)/)
    .map((part) => [part, <wbr />]);
  return url ? (
    <a class="site" href={url} target="_blank" rel="noopener noreferrer">
      {name}
    </a>
  ) : (
    <span class="site">{name}</span>
  );
}

/** Such as `2.5 %`. It is red if that is much. */
export const ErrorShare = ({ of }: { of: Counts }) => (
  <span class={errorShare(of) >= NOTABLE_ERROR_SHARE ? "many-errors bad" : undefined}>
    {percent(errorShare(of))}
  </span>
);
