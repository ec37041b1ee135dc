// What can be done to the receivers of alerts, and to silences.

import { request, v1, type V1 } from "../api/client";
import { counted, sentence } from "../format";
import type { Action } from "../ui/action";

const TYPES = {
  "": "Find out from the address",
  slack: "Slack",
  discord: "Discord",
  ntfy: "ntfy",
  alertmanager: "Alertmanager",
  webhook: "A webhook of my own",
  heartbeat: "A heartbeat, for a service that notices when it stops",
} satisfies Record<V1["ReceiverType"] | "", string>;

const SEVERITIES = {
  "": "Warnings and critical problems",
  critical: "Only critical problems",
  notice: "Everything, also notices",
};

export const addReceiver: Action<"url" | "type" | "name" | "severity" | "cluster"> = {
  verb: "Add",
  object: "a receiver",
  needs: "admin",
  text: "A receiver is told when a problem begins, gets worse and ends. It gets a test message at once.",
  fields: {
    url: {
      label: "Address",
      type: "password",
      hint: "Such as `https://ntfy.sh/TOPIC`, or a webhook of Slack or Discord. It is never shown again.",
    },
    type: { label: "Type", options: TYPES },
    name: { label: "Name", optional: true, hint: "The default is the name of the type." },
    severity: { label: "What it is told", options: SEVERITIES },
    cluster: {
      label: "What messages call this cluster",
      optional: true,
      hint: "Such as `production`.",
    },
  },
  // The address is a password, so the command reads it from its standard input.
  command: ({ type, name, severity, cluster }) => [
    "alert",
    "add",
    type && `--type=${type}`,
    name && `--name=${name}`,
    severity && `--severity=${severity}`,
    cluster && `--cluster=${cluster}`,
    "-",
  ],
  async run({ url, type, name, severity, cluster }) {
    const body = {
      URL: url.trim(),
      Type: (type as V1["ReceiverType"]) || null,
      Name: name || null,
      Severity: (severity as V1["Severity"]) || null,
      Cluster: cluster || null,
    };
    const added = await v1("post", "/receivers", { body });
    const warnings = await sendTest(added.Name).then(
      () => [],
      (error: Error) => [
        `It has not taken the test message: ${error.message}`,
        "If the address is wrong, remove the receiver and add it again.",
      ],
    );
    const text = warnings.length ? `\`${added.Name}\` was added.` : tested(added.Name);
    if (added.Type !== "webhook") return { text, warnings };
    const key = "This key signs its requests, and is not shown again.";
    return { text: `${text} ${key}`, value: added.Key, warnings };
  },
};

const sendTest = (name: string) => v1("post", "/receivers/{name}/test", { name });

const tested = (name: string) => `\`${name}\` has taken a test message.`;

export const testReceiver = (name: string): Action => ({
  verb: "Test",
  object: name,
  needs: "admin",
  text: "The leader sends it a test message, and waits for the answer.",
  command: () => ["alert", "test", name],
  run: () => sendTest(name).then(() => tested(name)),
});

export const removeReceiver = (name: string): Action => ({
  verb: "Remove",
  object: name,
  needs: "admin",
  text: "It gets no more alerts, and the messages that wait for it are dropped.",
  danger: true,
  command: () => ["alert", "rm", name],
  run: () =>
    v1("delete", "/receivers/{name}", { name }).then(() => `\`${name}\` gets no more alerts.`),
});

type Silencing = Record<"subject" | "kind" | "hours" | "comment", string>;

const HOW_LONG = {
  hours: { label: "Hours", type: "number", initial: "2" },
  comment: { label: "Why, for your colleagues", optional: true },
} as const;

const silenceCommand = ({ subject, kind, hours, comment }: Silencing) => [
  "alert",
  "silence",
  kind && `--kind=${kind}`,
  `--for=${hours}h`,
  comment && `--comment=${comment}`,
  subject || (!kind && "--all"),
];

async function addSilence({ subject, kind, hours, comment }: Silencing) {
  const about = { Kind: kind || null, Subject: subject || null };
  const body = { ...about, Seconds: 3600 * Number(hours), Comment: comment };
  await v1("post", "/silences", { body });
  return `These alerts are held back for ${counted(Number(hours), "hour")}.`;
}

/** Silences one condition. */
export function silence({ Kind, Subject }: V1["Condition"]): Action<"hours" | "comment"> {
  const about = { kind: Kind, subject: Subject.Name };
  return {
    verb: "Silence",
    object: `“${sentence(Kind.replaceAll("_", " "))}” of ${Subject.Name}`,
    needs: "admin",
    text: "No alert is sent for it meanwhile. It stays on this page.",
    fields: HOW_LONG,
    command: (values) => silenceCommand({ ...about, ...values }),
    run: (values) => addSilence({ ...about, ...values }),
  };
}

/** What planned work usually causes. Any other problem can be silenced with its own button. */
const EXPECTED_KINDS = {
  "": "All kinds",
  node_down: "A node is down",
  quorum_fragile: "A manager is missing",
  replicas_missing: "A service lacks replicas",
  route_unanswered: "A route gets no answer",
  backup_late: "A backup is late",
  job_failed: "A job has failed",
};

/** Silences what has not gone wrong yet, before planned work. */
export const silenceAhead: Action<keyof Silencing> = {
  verb: "Silence",
  object: "alerts",
  needs: "admin",
  text: "A problem that is still there when the silence ends is sent then.",
  fields: {
    subject: {
      label: "About",
      optional: true,
      hint: "The name of a node, stack, service, volume or host. `staging*` stands for all names that begin with `staging`. Leave it empty for everything.",
    },
    kind: { label: "Kind of problem", options: EXPECTED_KINDS },
    ...HOW_LONG,
  },
  command: silenceCommand,
  run: addSilence,
};

export const endSilence = ({ ID, Subject }: V1["Silence"]): Action => ({
  verb: "End",
  object: `the silence of ${Subject ?? "everything"}`,
  needs: "admin",
  text: "The problems that it has held back are sent, if they are still there.",
  command: () => ["alert", "unsilence", ID],
  run: () => request("DELETE", `/api/shoal/v1/silences/${ID}`).then(() => "The silence has ended."),
});
