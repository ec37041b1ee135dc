// How failed requests are sought and named.

import type { V1 } from "../api/client";

type Group = V1["RequestGroup"];

/** Takes whatever a customer has sent: a status, a path, a whole address or a request's id. */
export function searchQuery(text: string) {
  if (/^\d{3}$/.test(text)) return { status: Number(text) };
  if (!/[./]/.test(text)) return { id: text };
  const [, route, path] = /^(?:https?:\/\/)?([^/:?#]*)(?::\d*)?([^?#*]*)/i.exec(text) ?? [];
  return { route, path };
}

/** The host with the path, or only the route if paths are hidden. */
export const addressOf = ({ Route, Path }: Pick<Group, "Route" | "Path">) =>
  Path ? Route.replace(/\/.*/, "") + Path : Route;

export const outcomeOf = ({ Status }: Group) => `${Status ?? "No response"}`;

export const unreachableNames = ({ SilentNodes }: V1["FailedRequests"]) =>
  SilentNodes.map((it) => it.Node || "the other nodes");
