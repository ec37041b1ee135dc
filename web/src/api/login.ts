// How a browser gets its token: with a single-use link, or through a provider of OpenID Connect.
//
// The access port answers the routes below /shoal/v1/login/ itself, because they need no token.

import { Observable } from "../observable";
import { ApiError, onPort, request, session, type Session, type V1 } from "./client";
import { followLocks } from "./locks";

/** Why the last attempt to log in has failed. */
export const loginFailure = new Observable<Error | undefined>(undefined);

const fail = (error: unknown) => loginFailure.set(error as Error);

/** Finishes the login that the address speaks of, if any, and reads the session. */
export async function logIn() {
  // A failed login does no harm to a browser that has its token already.
  await redeem().then((got) => got && localStorage.setItem("token", got.Token), fail);
  try {
    const [server, caller] = await Promise.all([request<Session>("GET", "/ui/session"), whoami()]);
    session.set({ ...server, Context: onPort ? location.hostname : server.Context, caller });
    void followLocks();
  } catch (error) {
    if (!(error instanceof ApiError && error.status === 401)) fail(error);
    session.set("refused");
  }
}

/** A daemon from before there were users has only root, and lacks the route. */
function whoami() {
  const asked = request<V1["Whoami"]>("GET", "/api/shoal/v1/whoami");
  return onPort ? asked : asked.catch(() => undefined);
}

/** Takes a code out of the address, and trades it for a token. */
async function redeem(): Promise<{ Token: string } | undefined> {
  const code = /^#code=(.+)/.exec(location.hash)?.[1];
  if (code) {
    history.replaceState(null, "", "#/");
    return request("POST", onPort ? "/shoal/v1/login/link" : "/ui/login", { body: { Code: code } });
  }
  const query = new URLSearchParams(location.search);
  if (!query.has("state") && !query.has("error")) return;
  const [flow, place] = [sessionStorage.getItem("flow"), sessionStorage.getItem("place")];
  sessionStorage.removeItem("flow");
  location.replace(`${location.search}${place || "#/"}`);
  history.replaceState(null, "", `/${location.hash}`);
  // Anybody can make such an address, so nothing in it counts unless this tab has begun a login.
  if (!flow) throw new Error("This login was not started in this tab. Log in again.");
  const refusal = query.get("error_description") ?? query.get("error");
  if (refusal) throw new Error(`The identity provider refused the login: ${refusal}`);
  const [State, Code, Issuer] = ["state", "code", "iss"].map((name) => query.get(name));
  const body = { Flow: flow, State, Code, Issuer };
  return request("POST", "/shoal/v1/login/browser/finish", { body });
}

export const providers = (signal: AbortSignal) =>
  request<V1["LoginProvider"][]>("GET", "/shoal/v1/login/providers", { signal });

/** Leaves the page for the provider's, which leads back here. */
export function logInWith(provider: string) {
  const body = { Provider: provider };
  request<V1["BrowserLogin"]>("POST", "/shoal/v1/login/browser/begin", { body })
    .then(({ URL: address, Flow }) => {
      sessionStorage.setItem("flow", Flow);
      sessionStorage.setItem("place", location.hash);
      location.assign(address);
    })
    .catch(fail);
}

/** Ends the session in the cluster. Loading the page again forgets what it has shown. */
export async function logOut() {
  await request("POST", "/shoal/v1/logout");
  localStorage.removeItem("token");
  location.reload();
}
