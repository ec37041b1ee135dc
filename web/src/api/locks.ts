// Keeps the session's list of locked stacks current, so that no page offers a deployer what would
// be refused.

import { hasRole, isForbidden, session, v1 } from "./client";

const EVERY_MS = 10_000;

/** Ends with the login. No stack is locked for an admin, and a viewer changes none. */
export async function followLocks() {
  if (typeof session.value !== "object" || hasRole("admin") || !hasRole("deployer")) return;
  try {
    const locks = await v1("get", "/locked-stacks");
    const current = session.value;
    if (typeof current === "object" && JSON.stringify(locks) !== JSON.stringify(current.locks)) {
      session.set({ ...current, locks });
    }
  } catch (error) {
    // After any other failure the last answer counts, and the frame tells of the outage.
    if (isForbidden(error)) return;
  }
  const again = () => void followLocks();
  const whenVisible = () =>
    document.hidden ? addEventListener("visibilitychange", again, { once: true }) : again();
  setTimeout(whenVisible, EVERY_MS);
}
