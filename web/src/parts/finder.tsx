// Jumps to any page or object by a part of its name.

import { useState } from "preact/hooks";
import { href } from "../state/address";
import { cluster } from "../state/cluster";
import { allServices, nodeName, stackOf } from "../state/objects";
import { Icon, type IconName } from "../ui/icon";
import { Modal } from "../ui/modal";

const RESULTS_MAX = 9;

export interface Destination {
  icon: IconName;
  name: string;
  to: string;
}

function objects(): Destination[] {
  const services = allServices();
  const place = (icon: IconName, name: string, id = name) => ({ icon, name, to: href(icon, id) });
  return [
    ...[...new Set(services.flatMap((it) => stackOf(it) ?? []))].map((it) => place("stacks", it)),
    ...services.map((it) => place("services", it.Spec.Name)),
    ...Array.from(cluster.value.volume.values(), (it) => place("volumes", it.Name, it.ID)),
    ...Array.from(cluster.value.node.keys(), (id) => place("nodes", nodeName(id), id)),
  ];
}

export function Finder({ pages, onClose }: { pages: Destination[]; onClose(): void }) {
  const [{ text, index }, setQuery] = useState({ text: "", index: 0 });
  const position = (place: Destination) => place.name.toLowerCase().indexOf(text.toLowerCase());
  const found = [...pages, ...objects()]
    .filter((it) => position(it) >= 0)
    .sort((a, b) => position(a) - position(b))
    .slice(0, RESULTS_MAX);
  const open = (place: Destination) => {
    onClose();
    location.hash = place.to;
  };
  const key = (event: KeyboardEvent) => {
    const step = { ArrowDown: 1, ArrowUp: found.length - 1 }[event.key];
    if (step !== undefined) setQuery({ text, index: (index + step) % found.length });
    else if (event.key === "Enter" && found[index]) open(found[index]);
    else return;
    event.preventDefault();
  };
  return (
    <Modal label="Go to" onClose={onClose}>
      <div class="finder">
        <input
          role="combobox"
          aria-label="Go to"
          aria-expanded
          aria-controls="places"
          aria-activedescendant={found[index] && `place-${index}`}
          placeholder="Go to a stack, a service, a volume, a node or a page"
          value={text}
          onInput={(event) => setQuery({ text: event.currentTarget.value, index: 0 })}
          onKeyDown={key}
        />
        <ul id="places" role="listbox" aria-label="Results">
          {found.map((place, at) => (
            <li
              id={`place-${at}`}
              role="option"
              aria-selected={at === index}
              onClick={() => open(place)}
            >
              <Icon name={place.icon} />
              {place.name}
            </li>
          ))}
        </ul>
        {!found.length && <p class="muted body">Nothing matches.</p>}
      </div>
    </Modal>
  );
}
