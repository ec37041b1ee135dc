// Links to the pages of objects.

import type { Service, Task } from "../api/docker";
import { cluster } from "../state/cluster";
import { nodeName, taskName } from "../state/objects";
import { href } from "../state/route";

export const Link = ({ to, name, text }: { to: string; name: string; text?: string }) => (
  <a href={href(to, name)}>{text ?? name}</a>
);

export const nodeLink = (id: string | undefined) =>
  id && <Link to="nodes" name={id} text={nodeName(id)} />;

export const serviceLink = (service: Service) => <Link to="services" name={service.Spec.Name} />;

export const taskLink = (task: Task) => <Link to="tasks" name={task.ID} text={taskName(task)} />;

/** Links to the services of which `uses` holds; the first few, if they are many. */
export function usedBy(uses: (service: Service) => boolean | undefined) {
  const users = [...cluster.value.service.values()].filter(uses);
  return (
    users.length > 0 && (
      <span class="row">
        {users.slice(0, 4).map(serviceLink)}
        {users.length > 4 && <span class="muted">and {users.length - 4} more</span>}
      </span>
    )
  );
}
