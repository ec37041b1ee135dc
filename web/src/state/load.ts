// Hooks for what the watch does not carry.

import { useEffect, useRef, useState } from "preact/hooks";
import { docker, isForbidden, withQuery } from "../api/client";
import { followPath } from "../api/stream";
import { Observable, throttled } from "../observable";

const RELOAD_GAP_MS = 300;
const RETRY_MS = 3000;
/**
 * Nodes record their usage and their requests this often, so asking more often tells nothing new.
 */
export const SAMPLE_MS = 10_000;

/** Both are set if a later attempt has failed. Neither is while the first one runs. */
export interface Loading<T> {
  data?: T;
  error?: Error;
}

/** Counts the actions that were carried out. Each one reloads what is shown. */
export const actionsDone = new Observable(0);

interface Reloads {
  /** Loads again when one of these changes. The old data stays meanwhile. */
  on?: unknown[];
  /** Loads again after this long, while the tab is visible. */
  everyMs?: number;
  /** The request is costly, so it is not repeated after a failure. */
  noRetry?: boolean;
}

/** Runs `load`, one at a time. Another `key` is another question, and drops the old answer. */
export function useLoad<T>(
  key: string,
  load: (signal: AbortSignal) => Promise<T>,
  { on = [], everyMs, noRetry }: Reloads = {},
): Loading<T> {
  const [state, setState] = useState<Loading<T> & { key?: string }>({});
  const latest = useRef({ load, reload() {} });
  latest.current.load = load;

  useEffect(() => {
    const abort = new AbortController();
    let timer: ReturnType<typeof setTimeout> | undefined;
    let [running, wanted] = [false, false];
    const reload = throttled(RELOAD_GAP_MS, () => void loadOnce());
    const loadOnce = async () => {
      wanted = true;
      if (running || document.hidden || abort.signal.aborted) return;
      [running, wanted] = [true, false];
      clearTimeout(timer);
      const result: Loading<T> = await latest.current.load(abort.signal).then(
        (data) => ({ data }),
        (error: Error) => ({ error }),
      );
      running = false;
      if (abort.signal.aborted) return;
      setState((old) => ({ key, data: old.key === key ? old.data : undefined, ...result }));
      const waitMs = result.error && !noRetry ? RETRY_MS : everyMs;
      if (wanted) reload();
      else if (waitMs && !isForbidden(result.error)) timer = setTimeout(reload, waitMs);
    };
    latest.current.reload = reload;
    document.addEventListener("visibilitychange", () => wanted && reload(), {
      signal: abort.signal,
    });
    return () => abort.abort();
    // eslint-disable-next-line react-hooks/exhaustive-deps -- Only another question may end the load that is running.
  }, [key]);
  const actionCount = actionsDone.use();
  // eslint-disable-next-line react-hooks/exhaustive-deps -- The caller chooses what else causes a reload.
  useEffect(() => latest.current.reload(), [key, actionCount, ...on]);

  return state.key === key ? state : {};
}

/**
 * Reads one of Docker's routes, and again after each event of the engine about an object of `type`.
 */
export function useEngine<T>(path: string, type: "container" | "image" | "volume" | "network") {
  const [events, setEvents] = useState(0);
  useEffect(() => {
    const count = () => setEvents((it) => it + 1);
    const url = withQuery("/api/v1.51/events", { filters: JSON.stringify({ type: [type] }) });
    // Health checks are execs, and change nothing.
    const line = ({ Action }: { Action: string }) => Action.startsWith("exec_") || count();
    return followPath(() => url, { open: count, line });
  }, [type]);
  const load = (signal: AbortSignal) => docker<T>("GET", path, { signal });
  return useLoad(path, load, { on: [events], everyMs: 30_000 });
}

/** `value`, once it has not changed for a moment. */
export function useSettled<T>(value: T): T {
  const [settled, setSettled] = useState(value);
  useEffect(() => {
    const timer = setTimeout(() => setSettled(value), 250);
    return () => clearTimeout(timer);
  }, [value]);
  return settled;
}
