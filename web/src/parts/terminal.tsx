// A shell in a task or a container, or the command of a one-off task.

import { useEffect, useRef, useState } from "preact/hooks";
import { serverGone } from "../api/client";
import { shellWords } from "../format";
import { Card, Failure } from "../ui/layout";
import { Command } from "../ui/text";
import type { Target } from "./xterm";

interface Props {
  target: Target;
  /** The arguments of `shoal` that do the same, unless this is a shell. */
  words?: string[];
}

const shellIn = (target: Target) => [
  ...("task" in target ? ["svc", "exec"] : ["exec"]),
  ...["-it", ...Object.values(target), "sh"],
];

export function Terminal({ target, words = shellIn(target) }: Props) {
  const box = useRef<HTMLDivElement>(null);
  const [attempt, setAttempt] = useState(0);
  const [ended, setEnded] = useState<Error | number | null>();
  useEffect(() => {
    let [left, close] = [false, () => {}];
    setEnded(undefined);
    import("./xterm").then(
      ({ openShell }) => {
        // The element goes a moment before this effect is cleaned up.
        if (!left && box.current) close = openShell(box.current, target, setEnded);
      },
      () => setEnded(serverGone()),
    );
    return () => {
      left = true;
      close();
    };
    // eslint-disable-next-line react-hooks/exhaustive-deps -- `target` is a new object in each render, which must not restart the shell.
  }, [attempt]);
  const program = "one_off" in target ? "command" : "shell";
  return (
    <Card>
      <div class="toolbar">
        <Command line={`shoal ${shellWords(words)}`} />
        <span class={ended === undefined ? "muted wide" : "muted"} role="status">
          {ended === undefined ? "Shift+Tab leaves the terminal" : `The ${program} exited`}
          {typeof ended === "number" && ` with code ${ended}`}
        </span>
        {ended !== undefined && program === "shell" && (
          <button onClick={() => setAttempt(attempt + 1)}>New shell</button>
        )}
      </div>
      {ended instanceof Error && <Failure error={ended} />}
      <div class="shell">
        <div ref={box} />
      </div>
    </Card>
  );
}
