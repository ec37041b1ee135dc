// The blocks of which pages are made, and their empty, loading and failed states.

import type { ComponentChildren as Children } from "preact";
import { useEffect } from "preact/hooks";
import { counted, firstNames, number, sentence } from "../format";
import { address, href } from "../state/address";
import type { Loading } from "../state/load";
import type { State, Tone } from "../state/objects";
import { outage } from "../state/status";
import { Icon, type IconName } from "./icon";
import { Badge, Command, Prose } from "./text";

interface PageProps {
  title: string;
  /** The links that lead up, as their texts with their addresses. */
  parents?: Record<string, string>;
  state?: State;
  summary?: Children;
  actions?: Children;
  children: Children;
}

export function Page({ title, parents, state, summary, actions, children }: PageProps) {
  useEffect(() => void (document.title = `${title} · Shoal`), [title]);
  return (
    <>
      <header class="page-head">
        <div>
          {parents && (
            <nav class="crumbs" aria-label="Breadcrumb">
              {Object.entries(parents).map(([text, to]) => (
                <a href={to}>{text}</a>
              ))}
            </nav>
          )}
          <div class="row">
            <h1>{title}</h1>
            {state && <Badge {...state} />}
          </div>
          {summary && <p class="muted">{summary}</p>}
        </div>
        <div class="row">{actions}</div>
      </header>
      {children}
    </>
  );
}

/** Shows the tab that the address names, or else the first. */
export function Tabs({ tabs }: { tabs: Record<string, Children> }) {
  const [section = "", object = "", wanted = ""] = address.use();
  const names = Object.keys(tabs).filter((name) => tabs[name]);
  const current = names.includes(wanted) ? wanted : (names[0] ?? "");
  return (
    <>
      <nav class="tabs" aria-label="Tabs">
        {names.map((name) => (
          <a href={href(section, object, name)} aria-current={name === current && "page"}>
            {sentence(name)}
          </a>
        ))}
      </nav>
      <div class="flow" key={current}>
        {tabs[current]}
      </div>
    </>
  );
}

export const Card = (props: { title?: string; aside?: Children; children: Children }) => (
  <section class="card" aria-label={props.title}>
    {props.title && (
      <header>
        <h2>{props.title}</h2>
        <div class="row">{props.aside}</div>
      </header>
    )}
    {props.children}
  </section>
);

/** Names with their values. An array is a line for each item, and what is empty is left out. */
export const Facts = ({ facts }: { facts: Record<string, Children> }) => (
  <dl class="facts">
    {Object.entries(facts).map(([name, value]) => {
      const lines = [value].flat().filter(Boolean);
      return (
        lines.length > 0 && (
          <div key={name}>
            <dt>{name}</dt>
            {lines.map((line) => (
              <dd>{line}</dd>
            ))}
          </div>
        )
      );
    })}
  </dl>
);

export const Note = ({ tone, children }: { tone: Tone; children: Children }) => (
  <div class={`note ${tone}`} role={tone === "bad" ? "alert" : "status"}>
    <Icon name={tone} />
    <div>{children}</div>
  </div>
);

const WARNINGS_MAX = 20;

/** One note with those of the daemon's texts that are not empty. */
export function Warnings({ texts = [] }: { texts?: (string | false | null | undefined)[] }) {
  const all = [...new Set(texts.flatMap((text) => text || []))];
  return (
    all.length > 0 && (
      <Note tone="warn">
        {all.slice(0, WARNINGS_MAX).map((text) => (
          <p>
            <Prose text={sentence(text)} />
          </p>
        ))}
        {all.length > WARNINGS_MAX && (
          <p>And {counted(all.length - WARNINGS_MAX, "more warning")}.</p>
        )}
      </Note>
    )
  );
}

export const Failure = ({ error }: { error: Error }) => (
  <Note tone="bad">
    <Prose text={error.message} />
  </Note>
);

/** A failure to read. While the daemon can't be reached, the page says so once, at its top. */
export const Unread = ({ error }: { error?: Error }) =>
  !outage.use() && error && <Failure error={error} />;

/** Says which nodes are missing from an answer. */
export const Incomplete = ({ nodes }: { nodes: string[] }) =>
  nodes.length > 0 && (
    <Note tone="warn">This data is incomplete: no response from {firstNames(nodes)}.</Note>
  );

/** The button below a list of `total` rows that draws only `limit` of them. */
export const ShowMore = (props: { total: number; limit: number; onMore(limit: number): void }) =>
  props.total > props.limit && (
    <button class="more" onClick={() => props.onMore(2 * props.limit)}>
      Show more ({number(props.total - props.limit)} left)
    </button>
  );

export interface EmptyProps {
  icon: IconName;
  title: string;
  text?: string;
  command?: string;
}

export const Empty = ({ icon, title, text, command }: EmptyProps) => (
  <div class="empty">
    <Icon name={icon} />
    <strong>{title}</strong>
    {text && <p class="muted">{text}</p>}
    {command && <Command line={command} />}
  </div>
);

export const Skeleton = () => (
  <div class="skeleton" role="status" aria-label="Loading">
    <span />
    <span />
    <span />
  </div>
);

/** Shows data once it is there. After a later failure the data stays, below the reason. */
export function Loaded<T>({ from, children }: { from: Loading<T>; children(data: T): Children }) {
  return (
    <>
      <Unread error={from.error} />
      {from.data === undefined ? !from.error && <Skeleton /> : children(from.data)}
    </>
  );
}

/** The page of an object that does not exist. */
export const Missing = ({ kind, name }: { kind: string; name: string }) => (
  <Page title={name}>
    <Card>
      <Empty icon="search" title={`There is no such ${kind}`} text="It may have been removed." />
    </Card>
  </Page>
);

interface ChoiceProps<T> {
  label: string;
  options: readonly T[];
  value: T;
  onChange: NoInfer<(value: T) => void>;
}

export const Choice = <T extends string>({ label, options, value, onChange }: ChoiceProps<T>) => (
  <div class="choice" role="group" aria-label={label}>
    {options.map((option) => (
      <button type="button" aria-pressed={option === value} onClick={() => onChange(option)}>
        {option}
      </button>
    ))}
  </div>
);

export const Search = (props: { label: string; value: string; onInput(text: string): void }) => (
  <label class="search">
    <Icon name="search" />
    <input
      type="search"
      aria-label={props.label}
      placeholder={props.label}
      value={props.value}
      maxLength={200}
      onInput={(event) => props.onInput(event.currentTarget.value)}
    />
  </label>
);
