// The users and tokens that may come in through the access port, with their roles and logins.

import {
  closePort,
  createToken,
  endLogin,
  grant,
  invite,
  inviteAgain,
  openPort,
  removeIdentity,
  revoke,
} from "../actions/identity";
import { isNotFound, onPort, v1, type V1 } from "../api/client";
import { counted, printable, sentence } from "../format";
import { AuditRecords } from "../parts/audit";
import { Link } from "../parts/links";
import { href } from "../state/address";
import { useLoad } from "../state/load";
import { describeGrant } from "../state/objects";
import { Do } from "../ui/action";
import { Card, type EmptyProps, Facts, Loaded, Missing, Note, Page, Unread } from "../ui/layout";
import { Table } from "../ui/table";
import { When } from "../ui/text";

type Identity = V1["Identity"];

const REFRESH = { everyMs: 10_000 };

const KINDS = {
  person: "A user",
  token: "A token for CI jobs and scripts",
  oidc: "Users or jobs that log in through an identity provider",
} satisfies Record<V1["IdentityKind"], string>;

const NO_USERS: EmptyProps = {
  icon: "people",
  title: "No users yet",
  text: "Only root on a manager can use this cluster. Invite a user to give them a role in selected stacks.",
};

const NO_TOKENS: EmptyProps = {
  icon: "secrets",
  title: "No tokens",
  text: "A token lets a CI job or a script deploy selected stacks.",
};

export function People() {
  const { data: port, error } = useLoad(
    "port",
    (signal) => v1("get", "/access", { signal }),
    REFRESH,
  );
  const users = useLoad("users", (signal) => v1("get", "/users", { signal }), REFRESH);
  const tokens = useLoad("tokens", (signal) => v1("get", "/access-tokens", { signal }), REFRESH);
  const isOpen = port?.Open;
  return (
    <Page
      title="People"
      summary={port?.URL && `Users and tokens connect through the access port, at ${port.URL}`}
      actions={port && <PortButtons port={port} />}
    >
      <Unread error={error} />
      {port && !isOpen && (
        <Note tone="idle">
          The access port is closed. Users and tokens connect through it, so open it first.
        </Note>
      )}
      <Card title="Users" aside={isOpen && <Do action={invite} text="Invite a user" primary />}>
        <Loaded from={users}>{(rows) => <Identities rows={rows} empty={NO_USERS} />}</Loaded>
      </Card>
      <Card title="Tokens" aside={isOpen && <Do action={createToken} text="New token" />}>
        <Loaded from={tokens}>{(rows) => <Identities rows={rows} empty={NO_TOKENS} />}</Loaded>
      </Card>
    </Page>
  );
}

function PortButtons({ port }: { port: V1["AccessPort"] }) {
  if (!port.Open) return <Do action={openPort(port)} text="Open the access port" primary />;
  // A page that the port itself serves would lock its user out.
  return (
    !onPort && (
      <>
        <Do action={openPort(port)} text="Set the host name" />
        <Do action={closePort} text="Close the port" />
      </>
    )
  );
}

function logins({ Logins }: Identity) {
  const used = Logins.filter((it) => it.Kind !== "invitation" && it.Kind !== "link").length;
  return used || !Logins.length ? counted(used, "login") : "Invited";
}

const expiry = (time: string | null | undefined) => (time ? <When time={time} /> : "Never");

const Identities = ({ rows, empty }: { rows: Identity[]; empty: EmptyProps }) => (
  <Table
    rows={rows}
    keyOf={(it) => it.Name}
    empty={empty}
    columns={[
      { title: "Name", value: (it) => it.Name, cell: (it) => <Link to="people" name={it.Name} /> },
      { title: "Roles", value: (it) => it.Grants.map(describeGrant).join("; ") },
      empty === NO_USERS && { title: "Logins", class: "wide", value: logins },
      { title: "Expires", class: "wide", cell: (it) => expiry(it.ExpiresAt) },
      {
        title: "",
        cell: (it) => [
          <a class="button" href={href("people", it.Name)} aria-label={`Manage ${it.Name}`}>
            Manage
          </a>,
          <Do action={removeIdentity(it)} />,
        ],
      },
    ]}
  />
);

export function PersonPage({ name }: { name: string }) {
  const found = useLoad(name, (signal) => v1("get", "/users/{name}", { name, signal }), REFRESH);
  if (isNotFound(found.error)) {
    return <Missing kind="user or token" name={name} />;
  }
  const identity = found.data;
  return (
    <Page
      title={name}
      parents={{ People: href("people") }}
      summary={identity && KINDS[identity.Kind]}
      actions={identity && <Do action={removeIdentity(identity)} />}
    >
      <Loaded from={found}>
        {(identity) => (
          <>
            <Card>
              <Facts facts={facts(identity)} />
            </Card>
            <Grants identity={identity} />
            {identity.Kind !== "token" && <Logins identity={identity} />}
          </>
        )}
      </Loaded>
      <AuditRecords user={name} />
    </Page>
  );
}

const facts = ({ CreatedAt, ExpiresAt, Claims }: Identity) => ({
  Created: <When time={CreatedAt} />,
  Expires: expiry(ExpiresAt),
  "Required claims": Object.entries(Claims ?? {}).map((it) => printable(it.join(" = "))),
});

const Grants = ({ identity }: { identity: Identity }) => (
  <Card title="Roles" aside={<Do action={grant(identity)} text="Grant a role" />}>
    <Table
      rows={identity.Grants}
      keyOf={describeGrant}
      empty={{
        icon: "secrets",
        title: "No role",
        text: "A user or token without a role has no access.",
      }}
      columns={[
        { title: "Role", value: (it) => sentence(describeGrant(it)) },
        { title: "Host names", value: (it) => it.Hosts.join(", ") },
        { title: "Ports", class: "wide", value: (it) => it.Ports.join(", ") },
        { title: "", cell: (it) => <Do action={revoke(identity, it)} /> },
      ]}
    />
  </Card>
);

const LOGINS = {
  certificate: "A computer",
  token: "A token",
  session: "A browser or a job",
  invitation: "An unused invitation",
  link: "An unused browser login link",
} satisfies Record<V1["LoginKind"], string>;

const Logins = ({ identity }: { identity: Identity }) => (
  <Card
    title="Logins"
    aside={
      identity.Kind === "person" && (
        <Do action={inviteAgain(identity)} text="Invite another computer" />
      )
    }
  >
    <Table
      rows={identity.Logins}
      keyOf={(it) => it.ID}
      empty={{ icon: "people", title: "Not logged in anywhere" }}
      columns={[
        {
          title: "Login",
          cell: (it) =>
            printable([LOGINS[it.Kind], it.Device, it.Subject].filter(Boolean).join(", ")),
        },
        { title: "Created", class: "wide", cell: (it) => <When time={it.CreatedAt} /> },
        { title: "Expires", cell: (it) => expiry(it.ExpiresAt) },
        { title: "", cell: (it) => <Do action={endLogin(identity, it)} /> },
      ]}
    />
  </Card>
);
