// What is wrong, as the daemon tells it. The page derives no conditions of its own.

import { ApiError, type V1 } from "../api/client";
import { follow } from "../api/stream";
import { Observable } from "../observable";
import { SILENCE_MS_MAX } from "./cluster";
import { gravestFirst, type Problem, problemsIn } from "./conditions";

export const status = new Observable<V1["Status"] | undefined>(undefined);
/** Set while the daemon can't be reached. */
export const outage = new Observable<{ sinceMs: number; error: ApiError } | undefined>(undefined);

/** The problems and notices of the newest status. */
export let reported: Problem[] = [];

/** The gravest condition of each object, by its id. A cause is as grave as what follows from it. */
export const gravest = new Map<string, V1["Condition"]>();

/** A notice is worth knowing, but nothing is wrong. */
export const isProblem = ({ Severity }: Pick<Problem, "Severity">) => Severity !== "notice";

/** What the page shows may no longer be true. */
export const isStale = () => !!(outage.value || status.value?.Stale);

export const inCluster = () => status.value?.Scope === "cluster";

export const watchStatus = () =>
  follow("/status/watch", () => ({}), {
    line(next) {
      reported = problemsIn(next);
      const all = reported.flatMap((it) => [{ ...it.cause, Severity: it.Severity }, ...it.effects]);
      gravest.clear();
      for (const it of gravestFirst(all).reverse()) gravest.set(it.Subject.ID, it);
      outage.set(undefined);
      status.set(next);
    },
    broken: (error) => outage.set({ sinceMs: outage.value?.sinceMs ?? Date.now(), error }),
    silenceMsMax: SILENCE_MS_MAX,
  });

/** For a page that shows one engine's objects, although the cluster has more. */
export const onlyHere = () =>
  inCluster() &&
  `This list covers only ${status.value?.Node}, the node that this page is connected to.`;
