// What can be done to the receivers of alerts, and to silences.

import { request, v1, type V1 } from "../api/client";
import { counted } from "../format";
import { kindName } from "../state/conditions";
import type { Action } from "../ui/action";

const TYPES = {
  "": "Detect from the URL",
  slack: "Slack",
  discord: "Discord",
  ntfy: "ntfy",
  alertmanager: "Alertmanager",
  webhook: "Generic webhook",
  heartbeat: "Heartbeat (dead man's switch)",
} satisfies Record<V1["ReceiverType"] | "", string>;

const SEVERITIES = {
  "": "Warnings and critical problems",
  critical: "Only critical problems",
  notice: "Everything, including notices",
};

export const addReceiver: Action<"url" | "type" | "name" | "severity" | "cluster"> = {
  verb: "Add",
  object: "a receiver",
  needs: "admin",
  text: "A receiver is notified when a problem is raised, gets worse or is resolved. A test message is sent immediately.",
  fields: {
    url: {
      label: "URL",
      type: "password",
      hint: "Such as `https://ntfy.sh/TOPIC`, or a Slack or Discord webhook. It is never shown again.",
    },
    type: { label: "Type", options: TYPES },
    name: { label: "Name", optional: true, hint: "The default is the name of the type." },
    severity: { label: "Severity", options: SEVERITIES },
    cluster: {
      label: "Cluster name in messages",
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
        `The test message could not be delivered: ${error.message}`,
        "If the URL is wrong, remove the receiver and add it again.",
      ],
    );
    const text = warnings.length ? `\`${added.Name}\` was added.` : tested(added.Name);
    if (added.Type !== "webhook") return { text, warnings };
    const key = "This key signs its requests, and is not shown again.";
    return { text: `${text} ${key}`, value: added.Key, warnings };
  },
};

const sendTest = (name: string) => v1("post", "/receivers/{name}/test", { name });

const tested = (name: string) => `\`${name}\` accepted a test message.`;

export const testReceiver = (name: string): Action => ({
  verb: "Test",
  object: name,
  needs: "admin",
  text: "The leader sends a test message to this receiver, and waits for the response.",
  command: () => ["alert", "test", name],
  run: () => sendTest(name).then(() => tested(name)),
});

export const removeReceiver = (name: string): Action => ({
  verb: "Remove",
  object: name,
  needs: "admin",
  text: "This receiver gets no more alerts, and its queued messages are dropped.",
  danger: true,
  command: () => ["alert", "rm", name],
  run: () => v1("delete", "/receivers/{name}", { name }).then(() => `\`${name}\` was removed.`),
});

type Silencing = Record<"subject" | "kind" | "hours" | "comment", string>;

const HOW_LONG = {
  hours: { label: "Hours", type: "number", initial: "2" },
  comment: { label: "Comment", optional: true },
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
  return `These alerts are silenced for ${counted(Number(hours), "hour")}.`;
}

/** Silences one condition. */
export function silence({ Kind, Subject }: V1["Condition"]): Action<"hours" | "comment"> {
  const about = { kind: Kind, subject: Subject.Name };
  return {
    verb: "Silence",
    object: `“${kindName(Kind)}” for ${Subject.Name}`,
    needs: "admin",
    text: "No alerts are sent for this problem during the silence. It is still shown in the dashboard.",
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
  replicas_missing: "A service is missing replicas",
  route_unanswered: "A route is not responding",
  backup_late: "A backup is overdue",
  job_failed: "A job has failed",
};

/** Silences what has not gone wrong yet, before planned work. */
export const silenceAhead: Action<keyof Silencing> = {
  verb: "Silence",
  object: "alerts",
  needs: "admin",
  text: "If a problem still exists when the silence ends, its alert is sent then.",
  fields: {
    subject: {
      label: "Subject",
      optional: true,
      hint: "The name of a node, stack, service, volume or host. `staging*` matches all names that start with `staging`. Leave it empty to match everything.",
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
  text: "Alerts are sent for any silenced problems that still exist.",
  command: () => ["alert", "unsilence", ID],
  run: () => request("DELETE", `/api/shoal/v1/silences/${ID}`).then(() => "The silence has ended."),
});
