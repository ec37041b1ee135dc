// Requests to the page's server, and through it to the daemon. docs/reference/dashboard.md has the
// protocol.

import { Observable } from "../observable";
import type { components, paths } from "./schema";

/** The types of `/shoal/v1`, by their names in the OpenAPI document. */
export type V1 = components["schemas"];

export interface Session {
  Context: string;
  Host: string;
  ReadOnly: boolean;
  /** How a command line for the same daemon begins. */
  Command: string;
  /** Who the daemon takes this browser for. */
  caller?: V1["Whoami"];
  /** The stacks of a deployer that only admins can change now. */
  locks?: V1["LockedStack"][];
}

/** Whether a manager serves the page on the access port. Otherwise `shoal ui` does, on loopback. */
export const onPort = globalThis.location?.protocol === "https:";

/** `refused` if this browser has no valid token. */
export const session = new Observable<Session | "refused" | undefined>(undefined);

const whoami = () => (typeof session.value === "object" ? session.value.caller : undefined);

/** What whole machines use tells of all stacks, so it takes a grant for all. */
export const seesMachines = () =>
  hasRole("admin") || !!whoami()?.Grants.some((grant) => grant.Stacks.includes("*"));

/**
 * Whether the caller has this role in `stack`, or else in some stack. It only decides what the page
 * offers.
 */
export function hasRole(role: V1["GrantRole"], stack?: string) {
  const caller = whoami();
  const covers = (pattern: string) =>
    pattern.endsWith("*") ? stack?.startsWith(pattern.slice(0, -1)) : pattern === stack;
  const fits = (grant: V1["Grant"]) =>
    (role === "viewer" || grant.Role === role) && (!stack || grant.Stacks.some(covers));
  return !caller || caller.Admin || caller.Grants.some(fits);
}

/**
 * Who may do something: an admin, or also a deployer of the stack. The empty name stands for any
 * stack.
 */
export type Right = "admin" | { deployerOf: string };

export const ANY_DEPLOYER: Right = { deployerOf: "" };

/** The right to change what belongs to `stack`. What belongs to none is for admins. */
export const toChange = (stack: string | null | undefined): Right =>
  stack ? { deployerOf: stack } : "admin";

/** Why the caller can't change a stack although it is a deployer there, if that is so. */
export const lockOf = (stack: string) =>
  typeof session.value === "object"
    ? session.value.locks?.find((it) => it.Name === stack)?.Reason
    : undefined;

/** Whether the caller has this right now. */
export const may = (right: Right) =>
  right === "admin"
    ? hasRole("admin")
    : hasRole("deployer", right.deployerOf) && !lockOf(right.deployerOf);

/** Whether the page may offer a change. It offers none under `--read-only`. */
export const canWrite = (needs: Right) =>
  typeof session.value === "object" && !session.value.ReadOnly && may(needs);

/** A command for a hint, unless the caller would be refused it. */
export const ifAllowed = (right: Right, command: string) => (may(right) ? command : undefined);

export class ApiError extends Error {
  constructor(
    readonly status: number,
    readonly code: string,
    message: string,
  ) {
    super(message);
  }
}

export const serverGone = () =>
  new ApiError(
    0,
    "unavailable",
    onPort
      ? "The manager is not responding."
      : "`shoal ui` is not responding. Is it still running?",
  );

/** Asking again would not help, and would fill the audit log. */
export const isForbidden = (error: unknown) => error instanceof ApiError && error.status === 403;

export const isNotFound = (error: unknown) => error instanceof ApiError && error.status === 404;

export const token = () => localStorage.getItem("token") ?? "";

type Query = Record<string, string | number | boolean | null | undefined>;

interface Options {
  query?: Query;
  body?: unknown;
  signal?: AbortSignal;
  reviver?: Parameters<typeof JSON.parse>[1];
}

export function withQuery(path: string, query: Query = {}): string {
  const given = Object.entries(query).filter(([, value]) => value != null && value !== "");
  const text = new URLSearchParams(given.map(([key, value]) => [key, `${value}`])).toString();
  return text ? `${path}?${text}` : path;
}

export async function request<T>(method: string, path: string, options: Options = {}): Promise<T> {
  const response = await fetch(withQuery(path, options.query), {
    method,
    headers: { Authorization: `Bearer ${token()}`, "Content-Type": "application/json" },
    body: JSON.stringify(options.body),
    signal: options.signal,
  }).catch(() => Promise.reject(serverGone()));
  const text = await response.text();
  const isJson = text && response.headers.get("Content-Type")?.includes("json");
  const answer = isJson ? JSON.parse(text, options.reviver) : undefined;
  // Docker answers 304 if a container is in the wanted state already.
  if (response.ok || response.status === 304) return answer;
  if (response.headers.has("WWW-Authenticate")) session.set("refused");
  const code = answer?.code ?? response.headers.get("Shoal-Error-Code") ?? "unknown";
  throw new ApiError(response.status, code, answer?.message ?? response.statusText);
}

/** Calls one of Docker's routes. */
export const docker = <T = void>(method: string, path: string, options?: Options) =>
  request<T>(method, `/api/v1.51${path}`, options);

type Method = "get" | "post" | "put" | "delete";
type Unprefixed<P> = P extends `/shoal/v1${infer Rest}` ? Rest : never;
export type Endpoint = Unprefixed<keyof paths>;
type Operation<M extends Method, R extends Endpoint> = paths[`/shoal/v1${R}`][M];
type Content<T> = T extends { content: infer Types } ? Types[keyof Types] : void;

export type Answer<M extends Method, R extends Endpoint> =
  Operation<M, R> extends { responses: infer All } ? Content<All[keyof All & number]> : never;

export interface Call<M extends Method, R extends Endpoint> {
  /** Stands for `{name}` in the route. */
  name?: string;
  query?: Operation<M, R> extends { parameters: { query?: infer Q } } ? Q & Query : never;
  body?: Operation<M, R> extends { requestBody: infer Body } ? Partial<Content<Body>> : never;
  signal?: AbortSignal;
}

export const v1Path = (route: Endpoint, name = "") =>
  `/api/shoal/v1${route.replace("{name}", encodeURIComponent(name))}`;

/** Calls a route of `/shoal/v1`. */
export const v1 = <M extends Method, R extends Endpoint>(
  method: M,
  route: R,
  call: Call<M, R> = {},
) => request<Answer<M, R>>(method.toUpperCase(), v1Path(route, call.name), call);
