// What the leader last did for a service automatically.

import { autoscale, autoUpdateImage } from "../actions/automation";
import type { AutomationNote, Service } from "../api/docker";
import { sentence } from "../format";
import { isJob, scheduleOf } from "../state/objects";
import { Do } from "../ui/action";
import { Card, Facts } from "../ui/layout";
import { Prose, When } from "../ui/text";

const line = (setting: string | undefined, note: AutomationNote | undefined) =>
  setting ? (
    <>
      <div>{setting}</div>
      {note && (
        <div class="muted">
          <Prose text={sentence(note.Text)} /> (<When time={note.At} />)
        </div>
      )}
    </>
  ) : (
    "Off"
  );

export const isAutomated = ({ Spec: { Labels } }: Service) =>
  "shoal.autoscale" in Labels || "shoal.follow-image" in Labels;

export function Automation({ service }: { service: Service }) {
  const { "shoal.autoscale": range, "shoal.follow-image": period } = service.Spec.Labels;
  const actions = (
    <>
      {service.Spec.Mode.Replicated && <Do action={autoscale(service)} />}
      {(!isJob(service) || scheduleOf(service)) && <Do action={autoUpdateImage(service)} />}
    </>
  );
  return (
    <Card title="Automation" aside={actions}>
      <Facts
        facts={{
          Autoscaling: line(range && `${range} replicas`, service.Shoal?.Scaling),
          "Automatic image updates": line(period && `Every ${period}`, service.Shoal?.Following),
        }}
      />
    </Card>
  );
}
