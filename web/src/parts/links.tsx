// Links to the pages of objects.

import type { V1 } from "../api/client";
import type { Service, Task } from "../api/docker";
import { href } from "../state/address";
import { allServices, nodeName, taskName } from "../state/objects";
import { Some } from "../ui/text";

export const Link = ({ to, name, text }: { to: string; name: string; text?: string }) => (
  <a href={href(to, name)}>{text ?? name}</a>
);

export const nodeLink = (id: string | undefined) =>
  id && <Link to="nodes" name={id} text={nodeName(id)} />;

export const serviceLink = (service: Service) => <Link to="services" name={service.Spec.Name} />;

export const volumeLink = ({ ID, Name }: V1["Volume"]) => (
  <Link to="volumes" name={ID} text={Name} />
);

export const taskLink = (task: Task) => <Link to="tasks" name={task.ID} text={taskName(task)} />;

/** Links to the services of which `uses` holds; the first few, if they are many. */
export function usedBy(uses: (service: Service) => boolean | undefined) {
  const users = allServices().filter(uses);
  return users.length > 0 && <Some items={users.map(serviceLink)} max={4} />;
}
