// The releases of a stack: where each came from, how it went, and what it changed.

import type { ComponentChildren as Children } from "preact";
import { useState } from "preact/hooks";
import { rollBackStack } from "../actions/stack";
import { hasRole, session, v1, type V1 } from "../api/client";
import { firstNames, printable, sentence } from "../format";
import { Version } from "../parts/version";
import { useLoad } from "../state/load";
import { releaseState, shortCommit } from "../state/releases";
import { changedVariables, fileOf, readContent } from "../state/stacks";
import { Do } from "../ui/action";
import { FileDiff } from "../ui/code";
import { Loaded, Note, Unread } from "../ui/layout";

type Content = V1["StackContent"];

export function Releases({ stack, status }: { stack: string; status: V1["StackStatus"] }) {
  const versions = status.Versions;
  const lastGood = versions.findLast((it) => it.State === "completed");
  // Files and build logs may hold passwords, so viewers get neither, nor does a read-only page get
  // the logs.
  const seesFiles = hasRole("deployer", stack);
  const seesBuilds = seesFiles && typeof session.value === "object" && !session.value.ReadOnly;
  const load = () =>
    Promise.all(seesFiles ? versions.map((it) => readContent(stack, it.Version)) : []);
  const contents = useLoad(versions.map((it) => it.DeploymentID).join(), load, {
    on: [versions.at(-1)?.State],
  });
  const release = (it: V1["StackVersion"], index: number) => {
    const isCurrent = index === versions.length - 1;
    // What ran before is the last version that was completed, which need not be the one before.
    const completed = versions.slice(0, index).findLastIndex((it) => it.State === "completed");
    const base = completed < 0 ? index - 1 : completed;
    const [before, after] = [contents.data?.[base], contents.data?.[index]];
    return (
      <Version
        key={it.Version}
        of={it}
        state={releaseState(it, isCurrent ? status.Canary : undefined)}
        failure={it.Failure}
        back={
          isCurrent ? (
            it.State !== "completed" && <span class="muted">Newest</span>
          ) : status.WithoutImages?.includes(it.Version) ? (
            <span class="muted">Its images are no longer available</span>
          ) : (
            <Do
              action={rollBackStack(stack, it.Version, it.State === "failed")}
              text={`Roll back to version ${it.Version}`}
            />
          )
        }
      >
        <div class="release">
          <Origin of={it} />
          {it === lastGood && !isCurrent && (
            <Note tone="idle">
              This is the last version that was deployed completely.
              {versions.at(-1)?.RolledBack &&
                " The services were rolled back to it where that was safe."}
            </Note>
          )}
          {before && base < index - 1 && (
            <p class="muted">
              Compared with version {versions[base]?.Version}, which ran before it.
            </p>
          )}
          {before && after && <Changes {...{ before, after }} open={isCurrent} />}
          {index === 0 && it.Version > 1 && <p class="muted">Older versions are not kept.</p>}
          {seesBuilds && (
            <Fold title="Build log">
              <BuildLog stack={stack} version={it} />
            </Fold>
          )}
        </div>
      </Version>
    );
  };
  return (
    <>
      <Unread error={contents.error} />
      {versions.map(release).reverse()}
    </>
  );
}

function Origin({ of: { Release, Restores } }: { of: V1["StackVersion"] }) {
  return (
    <>
      {Restores && <p>A rollback to version {Restores}.</p>}
      {Release.Message && <b>{printable(Release.Message)}</b>}
      {Release.Commit ? (
        <p class="muted">
          Commit <code title={Release.Commit}>{shortCommit(Release)}</code>
          {Release.Branch && [" on ", <code>{printable(Release.Branch)}</code>]}
          {Release.Dirty && ", with uncommitted changes"}
        </p>
      ) : (
        <p class="muted">It was not deployed from a Git commit.</p>
      )}
    </>
  );
}

/** Draws its children only while it is open, so that they load nothing before. */
function Fold(props: { title: string; open?: boolean; children: Children }) {
  const [open, setOpen] = useState(!!props.open);
  return (
    <details open={open} onToggle={(event) => setOpen(event.currentTarget.open)}>
      <summary>{props.title}</summary>
      {open && props.children}
    </details>
  );
}

function Changes({ before, after, open }: { before: Content; after: Content; open: boolean }) {
  const only = (one: Content, other: Content) =>
    Object.keys(one.Images).filter((name) => !(name in other.Images));
  const changed = (part: "Images" | "Secrets" | "Configs") =>
    Object.keys(after[part]).filter(
      (name) => before[part][name] && after[part][name] && before[part][name] !== after[part][name],
    );
  const facts = Object.entries({
    "a new image for": changed("Images"),
    "new data in the secret": changed("Secrets"),
    "new data in the config": changed("Configs"),
    "a new value of": changedVariables(before, after),
    "the file adds": only(after, before),
    "the file removes": only(before, after),
  }).filter(([, names]) => names.length);
  return (
    <>
      {facts.map(([words, names]) => (
        <p>
          {sentence(words)} {firstNames(names)}.
        </p>
      ))}
      {fileOf(before) !== fileOf(after) && (
        <Fold title="Changes to the file" open={open && !!before.Fillings && !!after.Fillings}>
          <FileDiff before={fileOf(before)} after={fileOf(after)} />
        </Fold>
      )}
    </>
  );
}

function BuildLog({ stack, version }: { stack: string; version: V1["StackVersion"] }) {
  const query = { version: version.Version };
  const load = () => v1("get", "/stacks/{name}/build-log", { name: stack, query });
  return (
    <Loaded from={useLoad(version.DeploymentID, load)}>
      {({ Text }) =>
        Text ? (
          <pre class="build-log" tabIndex={0}>
            {printable(Text.replaceAll("\r\n", "\n"))}
          </pre>
        ) : (
          <p class="muted">Nothing was built for this version.</p>
        )
      }
    </Loaded>
  );
}
