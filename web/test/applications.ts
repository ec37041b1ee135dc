// What people do with an application after its first deployment, with nothing but the dashboard.
//
// Each part deploys and removes stacks of its own, so it can run alone: name it as an argument.

import assert from "node:assert/strict";
import { failover } from "./applications/failover";
import { logs } from "./applications/logs";
import { overview } from "./applications/overview";
import { service } from "./applications/service";
import { stack } from "./applications/stack";
import { team } from "./applications/team";
import { volumes } from "./applications/volumes";
import { Dashboard, test } from "./harness";

// The last part switches a worker off.
const PARTS = { overview, stack, service, volumes, logs, team, failover };
const chosen = process.argv.slice(2);
for (const name of chosen) assert.ok(name in PARTS, `there is no part ${name}`);

await test(async () => {
  const ui = await Dashboard.open("manager1");
  for (const [name, part] of Object.entries(PARTS)) {
    if (!chosen.length || chosen.includes(name)) await ui.step(name, () => part(ui));
  }
});
