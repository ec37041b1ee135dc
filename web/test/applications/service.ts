import type { Dashboard } from "../harness";

export async function service(ui: Dashboard) {
  await ui.visit("Overview");
}
