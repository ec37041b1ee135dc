// A shell in a task or a container.

import { useEffect, useRef, useState } from "preact/hooks";
import { serverGone } from "../api/client";
import { Card, Failure } from "../ui/layout";
import { Command } from "../ui/text";

export function Terminal({ target }: { target: { task: string } | { container: string } }) {
  const box = useRef<HTMLDivElement>(null);
  const [attempt, setAttempt] = useState(0);
  const [ended, setEnded] = useState<Error | number | null>();
  useEffect(() => {
    let [left, close] = [false, () => {}];
    setEnded(undefined);
    import("./xterm").then(
      ({ openShell }) => left || (close = openShell(box.current!, target, setEnded)),
      () => setEnded(serverGone()),
    );
    return () => {
      left = true;
      close();
    };
    // eslint-disable-next-line react-hooks/exhaustive-deps -- `target` is a new object in each render, which must not restart the shell.
  }, [attempt]);
  const words = "task" in target ? `svc exec -it ${target.task}` : `exec -it ${target.container}`;
  return (
    <Card>
      <div class="toolbar">
        <Command line={`shoal ${words} sh`} />
        <span class={ended === undefined ? "muted wide" : "muted"} role="status">
          {ended === undefined ? "Shift+Tab leaves the terminal" : "The shell has ended"}
          {typeof ended === "number" && ` with ${ended}`}
        </span>
        {ended !== undefined && <button onClick={() => setAttempt(attempt + 1)}>New shell</button>}
      </div>
      {ended instanceof Error && <Failure error={ended} />}
      <div class="shell">
        <div ref={box} />
      </div>
    </Card>
  );
}
