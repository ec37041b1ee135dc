import type { Dashboard } from "../harness";

export async function overview(ui: Dashboard) {
  await ui.visit("Overview");
}
