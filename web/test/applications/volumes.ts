import type { Dashboard } from "../harness";

export async function volumes(ui: Dashboard) {
  await ui.visit("Overview");
}
