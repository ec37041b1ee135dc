// Secrets and configs. The data of a secret is written here, and never read.

import { remove } from "../actions/object";
import { createSecret, textOf, updateSecret } from "../actions/secret";
import { ANY_DEPLOYER, canWrite, docker, may, toChange } from "../api/client";
import type { Secret } from "../api/docker";
import { printable, sentence, sortedBy } from "../format";
import { Link, serviceLink } from "../parts/links";
import { href } from "../state/address";
import { cluster } from "../state/cluster";
import { useLoad } from "../state/load";
import { allServices, stackIn } from "../state/objects";
import { olderVersion, type SecretKind, type Users, useSecretUsers } from "../state/secrets";
import { Do } from "../ui/action";
import { Card, Empty, Facts, Loaded, Missing, Note, Page } from "../ui/layout";
import { Table } from "../ui/table";
import { Some, When } from "../ui/text";

type Row = Secret & { kind: SecretKind; users(): Users };

function useRows(): Row[] {
  const { secret, config } = cluster.use();
  const usersOf = useSecretUsers();
  const row = (kind: SecretKind) => (it: Secret) => ({
    ...it,
    kind,
    users: () => usersOf(kind, it),
  });
  return [
    ...Array.from(secret.values(), row("secret")),
    ...Array.from(config.values(), row("config")),
  ];
}

function users(row: Row) {
  const { services, volumes, isForCluster } = row.users();
  const items = [
    ...services.map(serviceLink),
    ...volumes.map((it) => <Link to="volumes" name={it.ID} text={`backups of ${it.Name}`} />),
    ...(isForCluster ? [<a href={href("volumes")}>backups of the cluster</a>] : []),
  ];
  return items.length > 0 && <Some items={items} max={4} />;
}

/** Names the services that don't have the newest version. */
function Behind({ secret }: { secret: Secret }) {
  const services = allServices().filter((it) => olderVersion(it, secret));
  if (!services.length) return null;
  return (
    <Note tone="warn">
      Version {secret.Shoal.Revision} of <code>{secret.Spec.Name}</code> is not in use everywhere.{" "}
      {services.map((it) => (
        <>
          {serviceLink(it)}{" "}
          {it.UpdateStatus?.State.startsWith("rollback") ? "was rolled back, and has" : "still has"}{" "}
          version {olderVersion(it, secret)}.{" "}
        </>
      ))}
      If the new data is wrong, replace it with the right data. If it is right, fix what made the
      update fail, and save the data again.
    </Note>
  );
}

function AllBehind() {
  const { secret, config } = cluster.use();
  return [...secret.values(), ...config.values()]
    .filter((it) => it.Shoal.Revision > 1)
    .map((it) => <Behind key={it.ID} secret={it} />);
}

const removal = (it: Row) =>
  !users(it) && <Do action={remove(it.kind, it.Spec.Name, it.ID, stackIn(it.Spec.Labels))} />;

const replacement = (it: Row) => it.kind === "secret" && <Do action={updateSecret(it.kind, it)} />;

export const Secrets = () => (
  <Page
    title="Secrets and configs"
    summary={
      canWrite(ANY_DEPLOYER)
        ? "You can write a secret here, but nobody can read it back."
        : "The data of a secret is never shown."
    }
    actions={[
      <Do action={createSecret("config")} text="New config" />,
      <Do action={createSecret("secret")} text="New secret" primary />,
    ]}
  >
    <AllBehind />
    <Card>
      <Table
        rows={sortedBy(useRows(), (it) => it.Spec.Name)}
        keyOf={(it) => it.ID}
        filter="Filter secrets and configs"
        empty={{
          icon: "secrets",
          title: "No secrets or configs yet",
          text: "A secret reaches only the nodes whose tasks need it.",
        }}
        columns={[
          {
            title: "Name",
            value: (it) => it.Spec.Name,
            cell: (it) => <Link to="secrets" name={it.ID} text={it.Spec.Name} />,
          },
          { title: "Kind", class: "wide", value: (it) => it.kind },
          { title: "Version", class: "wide", value: (it) => it.Shoal.Revision },
          { title: "Changed", class: "wide", cell: (it) => <When time={it.UpdatedAt} /> },
          { title: "Used by", cell: users },
          { title: "", cell: (it) => [replacement(it), removal(it)] },
        ]}
      />
    </Card>
  </Page>
);

export function SecretPage({ name }: { name: string }) {
  const found = useRows().find((it) => it.ID === name || it.Spec.Name === name);
  if (!found) return <Missing kind="secret or config" name={name} />;
  const stack = stackIn(found.Spec.Labels);
  const facts = {
    Kind: sentence(found.kind),
    Stack: stack && <Link to="stacks" name={stack} />,
    Version: found.Shoal.Revision,
    Changed: <When time={found.UpdatedAt} />,
    "Used by": users(found) || "No service, route or backup",
  };
  return (
    <Page
      title={found.Spec.Name}
      parents={{ Secrets: href("secrets") }}
      actions={[replacement(found), removal(found)]}
    >
      <Behind secret={found} />
      <Card>
        <Facts facts={facts} />
      </Card>
      {found.kind === "config" && may(toChange(stack)) && <ConfigData config={found} />}
    </Page>
  );
}

function ConfigData({ config: { ID, Version } }: { config: Secret }) {
  const load = (signal: AbortSignal) => docker<Secret>("GET", `/configs/${ID}`, { signal });
  const config = useLoad(ID, load, { on: [Version.Index] });
  const text = config.data && textOf(config.data.Spec.Data ?? "");
  const edit = config.data && text && <Do action={updateSecret("config", config.data, text)} />;
  return (
    <Card title="Data" aside={edit}>
      <Loaded from={config}>
        {() =>
          text ? (
            <pre class="body config-data">{printable(text)}</pre>
          ) : (
            <Empty icon="secrets" title="This is not plain text, so it can't be edited here" />
          )
        }
      </Loaded>
    </Card>
  );
}
