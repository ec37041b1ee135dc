// The buttons of a condition. The daemon suggests a safe fix, and this finds the action for it.

import { silence, testReceiver } from "../actions/alert";
import { setUpBackups } from "../actions/backup-settings";
import { prune } from "../actions/node";
import { renew } from "../actions/object";
import { runNow, steer } from "../actions/service";
import { abortStack } from "../actions/stack";
import {
  acknowledge,
  backUp,
  backUpCluster,
  checkCluster,
  checkRepository,
  testRestore,
} from "../actions/volume";
import type { V1 } from "../api/client";
import { cluster } from "../state/cluster";
import { inCluster } from "../state/status";
import { type Action, Do } from "../ui/action";

/** Nothing is returned for a fix that a newer daemon has added, or while its object is unknown. */
function fixButton({ Cure, Subject }: V1["Condition"]) {
  const volume = cluster.value.volume.get(Subject.ID);
  const service = cluster.value.service.get(Subject.ID);
  const isCluster = Subject.Kind === "cluster";
  const button = <Key extends string>(text: string, action: Action<Key> | undefined) =>
    action && <Do action={action} text={text} primary />;
  switch (Cure?.Kind) {
    case "back_up":
      return button("Back up now", isCluster ? backUpCluster : volume && backUp(volume));
    case "set_up_backups":
      return button("Set up backups", volume && setUpBackups(volume));
    case "rehearse":
      return button("Test restore now", volume && testRestore(volume));
    case "check_repository":
      return button("Check again", isCluster ? checkCluster : volume && checkRepository(volume));
    case "acknowledge_failover":
      return button("Acknowledge", volume && acknowledge(volume));
    case "renew_certificate":
      return button("Renew now", renew(Subject.Name));
    case "run_job":
      return button("Run again", service && runNow(service));
    case "abort_update":
      return button("Abort the update", service && steer(service, "abort"));
    case "abort_deployment":
      return Subject.Stack && button("Abort the deployment", abortStack(Subject.Stack));
    case "prune":
      return button("Free disk space", prune(Subject.Kind === "engine" ? "self" : Subject.ID));
    case "test_receiver":
      return Cure.Receiver && button("Send a test", testReceiver(Cure.Receiver));
    case undefined:
      return undefined;
  }
}

/** `alerting` is the condition that the button for a silence is about, if any is left. */
export function SuggestedFix(props: { next: V1["Condition"]; alerting?: V1["Condition"] }) {
  cluster.use();
  return (
    <>
      {fixButton(props.next)}
      {inCluster() && props.alerting && <Do action={silence(props.alerting)} />}
    </>
  );
}
