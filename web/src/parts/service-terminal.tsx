// A shell in a task of the user's choice, or a one-off command.

import { useState } from "preact/hooks";
import { type OneOff, runCommand } from "../actions/one-off";
import type { Service } from "../api/docker";
import { sortedBy } from "../format";
import { cluster } from "../state/cluster";
import { isOfRelease, isRunning, nodeName, taskName, tasksOf } from "../state/objects";
import { isUnfinished } from "../state/progress";
import { Do } from "../ui/action";
import { Card, Empty, Skeleton } from "../ui/layout";
import { Terminal } from "./terminal";

export const ServiceTerminal = ({ service }: { service: Service }) =>
  cluster.use().loaded.tasks ? <Chooser service={service} /> : <Skeleton />;

function Chooser({ service }: { service: Service }) {
  const running = sortedBy(tasksOf(service).filter(isRunning), taskName);
  // The choice stays when tasks come and go, so that nobody types into another task by surprise.
  const [chosen, choose] = useState<string | OneOff | undefined>(running[0]?.ID);
  const selected = running.find((it) => it.ID === chosen)?.ID ?? "";
  return (
    <>
      <div class="row terminal-choice">
        {running.length > 0 && (
          <select
            aria-label="Task"
            value={selected}
            onChange={(it) => choose(it.currentTarget.value)}
          >
            {!selected && (
              <option value="" disabled>
                Choose a task for a shell
              </option>
            )}
            {running.map((it) => (
              <option key={it.ID} value={it.ID}>
                {taskName(it)} on {nodeName(it.NodeID)}
                {isUnfinished(service) && isOfRelease(service, it) && " (new version)"}
              </option>
            ))}
          </select>
        )}
        <Do action={runCommand(service, choose)} text="Run a one-off command" />
      </div>
      {typeof chosen === "string" && <Terminal key={chosen} target={{ task: chosen }} />}
      {typeof chosen === "object" && (
        <Terminal key={chosen.id} target={{ one_off: chosen.id }} words={chosen.words} />
      )}
      {!chosen && !running.length && (
        <Card>
          <Empty
            icon="containers"
            title="No task is running"
            text="A shell needs a running task. A one-off command runs in its own task."
          />
        </Card>
      )}
    </>
  );
}
