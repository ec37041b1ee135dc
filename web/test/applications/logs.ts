import type { Dashboard } from "../harness";

export async function logs(ui: Dashboard) {
  await ui.visit("Overview");
}
