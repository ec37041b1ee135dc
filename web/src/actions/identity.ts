// What an admin does to users and tokens, and to the port through which they come in.

import { v1, type V1 } from "../api/client";
import { describeGrant } from "../state/objects";
import type { Action } from "../ui/action";
import type { Field } from "../ui/field";

type Identity = V1["Identity"];
type GrantValues = Record<"role" | "stacks" | "hosts" | "ports", string>;

const ROLES = {
  viewer: "Viewer: can read state and logs",
  deployer: "Deployer: can change selected stacks and open terminals in them",
  admin: "Admin: has root access to every node",
} satisfies Record<V1["GrantRole"], string>;

const isDeployer = ({ role }: Record<string, string>) => role === "deployer";

const GRANT_FIELDS: Record<keyof GrantValues, Field> = {
  role: { label: "Role", options: ROLES },
  stacks: {
    label: "Stacks",
    when: ({ role }) => role !== "admin",
    hint: "Such as `shop, blog`. `shop*` matches all stacks whose names start with `shop`, and `*` matches every stack.",
  },
  hosts: {
    label: "Host names",
    when: isDeployer,
    optional: true,
    hint: "The host names that the deployer's routes may use, such as `shop.example.com` or `*.example.com`.",
  },
  ports: {
    label: "Ports",
    when: isDeployer,
    optional: true,
    hint: "The ports that the deployer may publish. Usually none are needed.",
  },
};

const items = (text: string) => text.split(/[\s,]+/).filter(Boolean);

const grantOf = ({ role, stacks, hosts, ports }: GrantValues): V1["Grant"] => ({
  Role: role as V1["GrantRole"],
  Stacks: items(stacks),
  Hosts: items(hosts),
  Ports: items(ports),
});

const grantFlags = ({ Role, Stacks, Hosts, Ports }: V1["Grant"]) => [
  `--role=${Role}`,
  ...Stacks.map((it) => `--stack=${it}`),
  ...Hosts.map((it) => `--hostname=${it}`),
  ...Ports.map((it) => `--port=${it}`),
];

const secondsOf = (days: string) => (days ? 86_400 * Number(days) : null);

async function makeInvitation(name: string, body: Partial<V1["NewInvitation"]>) {
  const { Link } = await v1("post", "/users/{name}/invitation", { name, body });
  return {
    text: `Send this command to \`${name}\` privately. It logs in one computer, is valid for a day, and is not shown again. Tell them to run \`shoal ui --link\` afterwards, which prints a link that opens this dashboard.`,
    value: `shoal user login ${Link}`,
  };
}

export const invite: Action<"name" | "days" | keyof GrantValues> = {
  verb: "Invite",
  object: "a user",
  needs: "admin",
  fields: {
    name: { label: "Name" },
    ...GRANT_FIELDS,
    days: { label: "Days until access expires", type: "number", optional: true },
  },
  command: (it) => [
    "user",
    "invite",
    ...grantFlags(grantOf(it)),
    it.days && `--expires=${it.days}d`,
    it.name,
  ],
  run: (it) =>
    makeInvitation(it.name, { Grants: [grantOf(it)], ExpiresSeconds: secondsOf(it.days) }),
};

export const inviteAgain = ({ Name }: Identity): Action => ({
  verb: "Invite",
  object: `another computer of ${Name}`,
  needs: "admin",
  text: "Any earlier unused invitation becomes invalid.",
  command: () => ["user", "invite", Name],
  run: () => makeInvitation(Name, { Grants: [] }),
});

export const createToken: Action<"name" | "days" | keyof GrantValues> = {
  verb: "Create",
  object: "a token",
  needs: "admin",
  text: "A token is for a CI job or a script.",
  fields: {
    name: { label: "Name" },
    ...GRANT_FIELDS,
    days: { label: "Days until it expires", type: "number", initial: "90" },
  },
  command: (it) => [
    "token",
    "create",
    ...grantFlags(grantOf(it)),
    `--expires=${it.days}d`,
    it.name,
  ],
  async run(it) {
    const body = { Grants: [grantOf(it)], ExpiresSeconds: secondsOf(it.days) };
    const { Host, Token } = await v1("post", "/access-tokens/{name}", { name: it.name, body });
    return {
      text: `The token is not shown again. Set \`SHOAL_HOST\` to \`${Host}\`, and \`SHOAL_TOKEN\` to this:`,
      value: Token,
    };
  },
};

export const grant = ({ Name }: Identity): Action<keyof GrantValues> => ({
  verb: "Grant",
  object: `a role to ${Name}`,
  needs: "admin",
  fields: GRANT_FIELDS,
  command: (values) => ["user", "grant", ...grantFlags(grantOf(values)), Name],
  async run(values) {
    await v1("post", "/users/{name}/grant", { name: Name, body: grantOf(values) });
    return `\`${Name}\` is now ${describeGrant(grantOf(values))}.`;
  },
});

const WHAT_STAYS =
  "Users, tokens and grants that this admin created are kept. The audit log lists them.";

export function revoke({ Name }: Identity, held: V1["Grant"]): Action {
  // With host names or ports, only those would be taken.
  const whole = { ...held, Hosts: [], Ports: [] };
  return {
    verb: "Revoke",
    object: `${describeGrant(held)} from ${Name}`,
    needs: "admin",
    text: held.Role === "admin" ? WHAT_STAYS : "Deployed services keep running.",
    danger: true,
    command: () => ["user", "revoke", ...grantFlags(whole), Name],
    async run() {
      await v1("post", "/users/{name}/revoke", { name: Name, body: whole });
      return `\`${Name}\` is no longer ${describeGrant(held)}.`;
    },
  };
}

export function removeIdentity({ Name, Kind, Grants }: Identity): Action {
  const isAdmin = Grants.some((it) => it.Role === "admin");
  const route = Kind === "token" ? "/access-tokens/{name}" : "/users/{name}";
  return {
    verb: "Remove",
    object: Name,
    needs: "admin",
    text: `All sessions and terminals of this user or token are closed immediately. ${isAdmin ? WHAT_STAYS : "Deployed services keep running."}`,
    danger: true,
    command: () => [Kind === "token" ? "token" : "user", "rm", Name],
    async run() {
      await v1("delete", route, { name: Name });
      return `\`${Name}\` no longer has access.`;
    },
  };
}

export const endLogin = ({ Name }: Identity, { ID, Kind, Device }: V1["Login"]): Action => ({
  verb: "Revoke",
  object: `the ${Kind} of ${Name}${Device ? ` on ${Device}` : ""}`,
  needs: "admin",
  text: "Use this if a computer was lost, for example. The user and their roles are kept.",
  danger: true,
  command: () => ["user", "rm", `--login=${ID}`, Name],
  async run() {
    await v1("delete", "/users/{name}", { name: Name, query: { login: ID } });
    return `That ${Kind} of \`${Name}\` was revoked.`;
  },
});

/** For a port that is open already, this changes its name. */
export const openPort = (port: V1["AccessPort"]): Action<"name"> => ({
  verb: port.Open ? "Rename" : "Open",
  object: "the access port",
  needs: "admin",
  text: "Every manager then serves the API and this dashboard over TLS to authenticated users.",
  fields: {
    name: {
      label: "Host name",
      initial: port.Name ?? "",
      optional: !port.Open,
      hint: "A DNS name that points to the managers, such as `shoal.example.com`. Browsers trust the port only under such a name.",
    },
  },
  command: ({ name }) => ["access", "open", name && `--name=${name}`],
  async run({ name }) {
    const report = await v1("post", "/access/open", { body: { Name: name || null } });
    const failures = report.Listeners.filter((it) => it.State !== "listening").map(
      (it) => `\`${it.Node}\` is not listening: ${it.Error}`,
    );
    if (failures.length) throw new Error(failures.join("\n"));
    const firewalls = report.Listeners.flatMap((it) => it.Firewall);
    const warnings = [...report.Warnings, ...new Set(firewalls)];
    return { text: "The access port is open.", warnings };
  },
});

export const closePort: Action = {
  verb: "Close",
  object: "the access port",
  needs: "admin",
  text: "The cluster can then be used only by root on a manager. Users, tokens and logins are kept, and work again once you open the port.",
  danger: true,
  command: () => ["access", "close"],
  run: () => v1("post", "/access/close").then(() => "The access port is closed."),
};

export const startAudit: Action = {
  verb: "Start",
  object: "the audit log",
  needs: "admin",
  text: "The managers record every change, login and terminal from now on.",
  command: () => ["audit", "start"],
  run: () => v1("post", "/audit/start").then(() => "The managers now record everything."),
};
