// Runs a command in a new task that has a service's image and settings.

import { toChange, v1, type V1 } from "../api/client";
import type { Service } from "../api/docker";
import { stackOf } from "../state/objects";
import type { Action } from "../ui/action";

const LOOK_MS = 300;

const VOLUMES = {
  exclusive: "Read-write, unless another task writes to them",
  "read-only": "Read-only",
  none: "Don't mount them",
  shared: "Read-write, shared with the running tasks",
} satisfies Record<V1["VolumeAccess"], string>;

/** A task that waits for a terminal to start it. */
export interface OneOff {
  id: string;
  /** The arguments of `shoal` that do the same. */
  words: string[];
}

type Key = "command" | "volumes" | "direct";

export function runCommand(service: Service, onReady: (task: OneOff) => void): Action<Key> {
  const { Name, TaskTemplate } = service.Spec;
  const words = ({ command, volumes, direct }: Record<Key, string>) => [
    ...["svc", "run", volumes && `--volumes=${volumes}`, direct && "--entrypoint="].filter(Boolean),
    ...[Name, "sh", "-c", command],
  ];
  return {
    verb: "Run",
    object: `a one-off command for ${Name}`,
    needs: toChange(stackOf(service)),
    text: "The command runs in a new task with the service's image, variables, secrets and networks. That task receives no traffic. It is stopped if you leave this tab.",
    fields: {
      command: { label: "Command", hint: "For example `python migrate.py`, or `sh` for a shell." },
      volumes: {
        label: "The service's volumes",
        options: VOLUMES,
        when: () => !!TaskTemplate.ContainerSpec.Mounts?.length,
      },
      direct: { label: "Skip the image's entrypoint", type: "checkbox" },
    },
    command: words,
    async run(values, report) {
      const body: Partial<V1["OneOffSpec"]> = {
        Args: ["sh", "-c", values.command],
        Entrypoint: values.direct ? [] : undefined,
        Env: ["TERM=xterm-256color"],
        OpenStdin: true,
        Tty: true,
        Volumes: (values.volumes || undefined) as V1["VolumeAccess"] | undefined,
      };
      let task = await v1("post", "/services/{name}/one-offs", { name: service.ID, body });
      while (!task.ContainerID && !task.Error) {
        report(task.IsPreparing ? "Pulling the image." : "Creating the task.");
        await new Promise((resume) => setTimeout(resume, LOOK_MS));
        task = await v1("get", "/one-offs/{name}", { name: task.ID });
      }
      if (task.Error) throw new Error(task.Error);
      onReady({ id: task.ID, words: words(values) });
      return "The task is ready, and its command starts in the terminal.";
    },
  };
}
