// Editing the file of a stack, or writing a new one.

import { useState } from "preact/hooks";
import { deploy, type Draft } from "../actions/stack";
import { canWrite, may, toChange, type V1 } from "../api/client";
import { Observable } from "../observable";
import { go, href } from "../state/address";
import { useLoad } from "../state/load";
import { fileOf, readContent } from "../state/stacks";
import { Do } from "../ui/action";
import { Editor } from "../ui/code";
import { Card, Loaded, Note, Page } from "../ui/layout";

const readFile = async (name: string, version: number) => fileOf(await readContent(name, version));

/** By stack. An edit survives a look at another page. The new stack has the empty name. */
const drafts = new Observable(new Map<string, Draft>());
addEventListener("beforeunload", (event) => drafts.value.size && event.preventDefault());

function keep(stack: string, draft?: Draft) {
  const all = new Map(drafts.value);
  if (draft) all.set(stack, draft);
  else all.delete(stack);
  drafts.set(all);
}

export function StackFile({ stack, version }: { stack: string; version: V1["StackVersion"] }) {
  const file = useLoad(version.DeploymentID, () => readFile(stack, version.Version));
  const edited = drafts.use().get(stack);
  const done = () => {
    keep(stack);
    go("stacks", stack);
  };
  const editor = (draft: Draft) => (
    <Card
      title="compose.yaml"
      aside={
        <>
          {edited && <button onClick={() => keep(stack)}>Discard</button>}
          <Do action={deploy(stack, draft, done)} text="Review and deploy" primary={!!edited} />
        </>
      }
    >
      <p class="body muted">
        This is the file of version {version.Version}, without the data of secrets. Its variables
        use the stored values, or otherwise the values from that version. If you deploy a change
        here, make it in your own file too, or the next deployment from there undoes it.
      </p>
      {(version.RolledBack || version.State === "failed") && (
        <Note tone="warn">
          The deployment of this version did not complete, so the services may run an earlier one.
          Deploying this file retries its settings. Nothing is built here, so each service keeps the
          image that it runs now, unless the file specifies another.
        </Note>
      )}
      {draft.follows !== version.DeploymentID && (
        <Note tone="warn">
          The stack was deployed again while you were editing. Copy your changes, and discard this
          draft.
        </Note>
      )}
      <Editor
        text={draft.text}
        onInput={canWrite(toChange(stack)) ? (text) => keep(stack, { ...draft, text }) : undefined}
      />
    </Card>
  );
  return (
    <Loaded from={file}>
      {(text) => editor(edited ?? { text, before: text, follows: version.DeploymentID })}
    </Loaded>
  );
}

const EXAMPLE = `services:
  web:
    image: nginx
    ports: ["8080:80"]
    deploy:
      replicas: 2
`;

export function NewStack() {
  const [name, setName] = useState("");
  const draft = drafts.use().get("") ?? { text: EXAMPLE, before: "", follows: "" };
  const done = () => {
    keep("");
    go("stacks", name);
  };
  const review = name && may(toChange(name)) && (
    <Do action={deploy(name, draft, done)} text="Review and deploy" primary />
  );
  const obstacle = name
    ? "You may not deploy a stack with this name."
    : "Enter a name for the stack.";
  return (
    <Page title="New stack" parents={{ Stacks: href("stacks") }}>
      <label class="field">
        Name
        <input value={name} onInput={(event) => setName(event.currentTarget.value.trim())} />
      </label>
      <Card title="compose.yaml" aside={review || <span class="muted">{obstacle}</span>}>
        <Editor text={draft.text} onInput={(text) => keep("", { ...draft, text })} />
      </Card>
    </Page>
  );
}
