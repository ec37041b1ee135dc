import type { Dashboard } from "../harness";

export async function stack(ui: Dashboard) {
  await ui.visit("Overview");
}
