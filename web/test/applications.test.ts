// How objects become applications, and what is said of those.

import assert from "node:assert/strict";
import { test } from "node:test";
import type { V1 } from "../src/api/client";
import type { Service } from "../src/api/docker";
import {
  applications,
  applicationState,
  type Sources,
  weakestBackup,
} from "../src/state/applications";
import { affects, problemsIn } from "../src/state/conditions";
import type { Route } from "../src/state/routes";

type Volume = V1["Volume"];

const service = (name: string, { stack = "shop", mounts = [] as string[], up = 1, of = 1 } = {}) =>
  ({
    ID: name,
    Spec: {
      Name: name,
      Labels: stack ? { "com.docker.stack.namespace": stack } : {},
      Mode: { Replicated: { Replicas: of } },
      TaskTemplate: { ContainerSpec: { Mounts: mounts.map((Source) => ({ Source })) } },
    },
    ServiceStatus: { RunningTasks: up, DesiredTasks: of },
  }) as Service;

const volume = (name: string, rest: object = {}) =>
  ({
    ...{ ID: name, Name: name, Driver: "local", Options: {}, BoundSlots: [] },
    ...{ Policy: {}, Declared: {}, ...rest },
  }) as unknown as Volume;

const route = (State: string) =>
  ({ Name: "shop.test", ServiceID: "web", State, Spec: {}, Problems: [] }) as unknown as Route;

const problem = (Kind: string, ID: string, Severity = "critical", Affects?: string[]) => {
  const Subject = { Kind: ID === "cluster" ? ID : "service", ID };
  return problemsIn({ Conditions: [{ Kind, Severity, Subject, Affects }] } as V1["Status"]);
};

const web = service("web");
const db = (counts = {}) => service("db", { mounts: ["data"], ...counts });

const group = (changes: Partial<Sources>) =>
  applications({
    ...{ services: [web, db()], volumes: [volume("data")], routes: [route("serving")] },
    ...{ stacks: [], problems: [], ...changes },
  });

await test("a stack is one application, and so is each service without a stack", () => {
  const loners = [service("shop", { stack: "" }), service("cache", { stack: "" })];
  assert.deepEqual(
    group({ services: [web, db(), ...loners] }).map((it) => `${it.kind} ${it.name}`),
    ["stack shop", "service shop", "service cache"],
  );
});

await test("a condition of the cluster concerns only the services that it affects", () => {
  const { cause } = problem("dns_stale", "cluster", "critical", ["web"])[0]!;
  assert.ok(affects(cause, [db(), web]) && !affects(cause, [db()]));
});

await test("an application is amber or red only by a problem, and green only if it serves", () => {
  const [dead, down] = [problem("replicas_missing", "db"), problem("replicas_missing", "web")];
  const late = problem("backup_late", "data", "warning");
  const cases: [Partial<Sources>, string][] = [
    [{}, "ok Online"],
    [{ routes: [] }, "ok Running"],
    [{ problems: problem("not_backed_up", "data", "notice") }, "ok Online"],
    [{ problems: problem("crash_loop", "of another stack") }, "ok Online"],
    [{ problems: late }, "warn Needs attention"],
    [{ routes: [route("down")] }, "idle Route: down"],
    [{ routes: [route("down")], problems: late }, "warn Degraded"],
    [{ routes: [route("down")], problems: down }, "bad Down"],
    [{ routes: [route("failing")], problems: problem("route_failing", "web") }, "bad Failing"],
    [{ routes: [route("down"), route("serving")], problems: down }, "bad Partly down"],
    [{ services: [web, db({ up: 0 })] }, "busy Starting"],
    [{ services: [web, db({ up: 0 })], problems: dead }, "bad Partly down"],
    [{ services: [web, db({ up: 0, of: 0 })] }, "idle Partly stopped"],
    [{ services: [db({ up: 0, of: 0 })] }, "idle Stopped"],
    [
      { problems: problem("route_ports_closed", "cluster", "critical", ["web"]) },
      "bad Unreachable",
    ],
  ];
  for (const [changes, expected] of cases) {
    const { tone, label } = applicationState(group(changes)[0]!);
    assert.equal(`${tone} ${label}`, expected, JSON.stringify(changes));
  }
});

await test("the backup of an application is that of its worst volume", () => {
  const backedUp = { Policy: { Backup: {} }, LastBackup: {} };
  const verified = (BackupAt: string) => ({ ...backedUp, LastRehearsal: { BackupAt } });
  const bestFirst: [string, object][] = [
    ["turned off", { Declared: { Off: ["backups"] } }],
    ["verified", verified("2030-01-02T00:00:00Z")],
    ["verified", verified("2030-01-01T00:00:00Z")],
    ["not verified", backedUp],
    ["restore test failed", { ...verified("2030-01-03T00:00:00Z"), FailedRehearsal: {} }],
    ["no backup yet", { Policy: { Backup: {} } }],
    ["backup failed", { ...verified("2030-01-03T00:00:00Z"), FailedBackup: {} }],
    ["no backup", {}],
  ];
  const volumes = [volume("elsewhere", { Shared: true })];
  for (const [index, [expected, fields]] of bestFirst.entries()) {
    volumes.push(volume(`data${index}`, fields));
    const services = [service("db", { mounts: volumes.map((it) => it.Name) })];
    const weakest = weakestBackup(group({ services, volumes })[0]!);
    assert.deepEqual([weakest?.verification, weakest?.volume.Name], [expected, `data${index}`]);
  }
});
