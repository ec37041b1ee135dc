import type { Dashboard } from "../harness";

export async function team(ui: Dashboard) {
  await ui.visit("Overview");
}
