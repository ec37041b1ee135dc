// Values that outlive a component, and that components follow.

import { useLayoutEffect, useState } from "preact/hooks";

export class Observable<T> {
  private readonly listeners = new Set<(value: T) => void>();

  constructor(public value: T) {}

  set(value: T) {
    this.value = value;
    for (const listener of this.listeners) listener(value);
  }

  /** A hook: the component renders again whenever the value is replaced. */
  use(): T {
    // eslint-disable-next-line react-hooks/rules-of-hooks -- This class is no component, and this method is a hook.
    return useObservable(this, this.listeners);
  }
}

function useObservable<T>(observable: { value: T }, listeners: Set<(value: T) => void>): T {
  const [, setSeen] = useState(observable.value);
  useLayoutEffect(() => {
    listeners.add(setSeen);
    setSeen(observable.value);
    return () => void listeners.delete(setSeen);
  }, [observable, listeners]);
  return observable.value;
}

/** Wraps `work` so that it runs soon after each call, but at most once in `gapMs`. */
export function throttled(gapMs: number, work: () => void): () => void {
  let waiting = false;
  let lastMs = -Infinity;
  return () => {
    if (waiting) return;
    waiting = true;
    const run = () => {
      waiting = false;
      lastMs = performance.now();
      work();
    };
    setTimeout(run, Math.max(0, lastMs + gapMs - performance.now()));
  };
}
