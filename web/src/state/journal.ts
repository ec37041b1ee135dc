// Follows the events or the audit log. Both send their past, say `synced`, and go on with what is
// new.

import { useEffect, useState } from "preact/hooks";
import type { Call, V1 } from "../api/client";
import { follow } from "../api/stream";
import { throttled } from "../observable";
import type { Loading } from "./load";

interface Entries {
  "/events": V1["Event"];
  "/audit": V1["AuditRecord"];
}

/** The node from which an entry has come, which is therefore reachable. */
const origin = (entry: Entries[keyof Entries]) =>
  "Manager" in entry ? entry.Manager : entry.Scope === "local" && entry.Node;

/** The newest `tail` entries, the newest first, and the nodes whose entries are missing. */
export function useJournal<R extends keyof Entries>(
  route: R,
  query: Call<"get", R>["query"] & { tail: number; until?: string },
) {
  const [shown, setShown] = useState<Loading<Entries[R][]> & { unreachable?: string[] }>({});
  useEffect(() => {
    let entries: Entries[R][] = [];
    let [synced, stopped] = [false, false];
    const unreachable = new Set<string>();
    const show = throttled(250, () => {
      entries = entries.slice(-query.tail);
      if (synced && !stopped)
        setShown({ data: entries.toReversed(), unreachable: [...unreachable] });
    });
    setShown({});
    const stop = follow<keyof Entries>(route, () => ({ query: { ...query, follow: true } }), {
      open() {
        [entries, synced] = [[], false];
        unreachable.clear();
      },
      line(line) {
        if (line.Type === "synced") synced = true;
        else if (line.Type === "silent") unreachable.add(line.Value.Node);
        else {
          entries.push(line.Value as Entries[R]);
          if (synced) unreachable.delete(origin(line.Value) || "");
        }
        // Nothing is added to a range that is over, so it is not asked for again.
        if (synced && Date.parse(query.until ?? "") <= Date.now()) stop();
        show();
      },
      broken: (error) => setShown((old) => ({ ...old, error })),
    });
    return () => {
      stopped = true;
      stop();
    };
    // eslint-disable-next-line react-hooks/exhaustive-deps -- `query` is a new object in each render, so its text is compared.
  }, [route, JSON.stringify(query)]);
  return shown;
}
