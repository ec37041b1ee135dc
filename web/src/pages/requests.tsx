// The failed requests of all routes, and one of them with what its task logged at that second.

import { v1, type V1 } from "../api/client";
import { taskLogs } from "../api/logs";
import { latency, moment, printable, sentence } from "../format";
import { FailedRequests, NoRequest } from "../parts/failed-requests";
import { Link, taskLink } from "../parts/links";
import { exitsOf, Logs } from "../parts/logs";
import { href } from "../state/address";
import { cluster } from "../state/cluster";
import { useLoad } from "../state/load";
import type { Numbered } from "../state/log";
import { addressOf, outcomeOf, unreachableNames } from "../state/requests";
import { Card, Facts, Incomplete, Loaded, Page } from "../ui/layout";
import { code, Prose } from "../ui/text";

export const Requests = () => (
  <Page title="Requests">
    <FailedRequests />
  </Page>
);

export function RequestPage({ name: id }: { name: string }) {
  const load = (signal: AbortSignal) => v1("get", "/requests", { query: { id }, signal });
  const answer = useLoad(id, load, { noRetry: true });
  const group = answer.data?.Groups[0];
  const request = group?.Requests[0];
  return (
    <Page title="Request" parents={{ Requests: href("requests") }} summary={code(id)}>
      <Loaded from={answer}>
        {(it) =>
          request ? (
            <Details group={group} request={request} />
          ) : (
            <Card>
              <Incomplete nodes={unreachableNames(it)} />
              <NoRequest isSought />
            </Card>
          )
        }
      </Loaded>
    </Page>
  );
}

function Details({ group, request }: { group: V1["RequestGroup"]; request: V1["FailedRequest"] }) {
  const { Method, Route, Service, Reason } = group;
  const { ID, Time, Path, DurationMs, Release, Task, TaskID, Node, Log } = request;
  const task = cluster.use().task.get(TaskID ?? "");
  const arrival: Numbered = { key: ID, time: Time, text: "The request arrived.", kind: "mark" };
  return (
    <>
      <Card>
        <Facts
          facts={{
            Request: printable(`${Method} ${addressOf({ Route, Path })}`),
            Response: `${outcomeOf(group)} after ${latency(DurationMs)}`,
            Reason: <Prose text={sentence(Reason)} />,
            Received: `${moment(Time)}, at ${Node}`,
            Service: (
              <>
                <Link to="services" name={Service} />
                {!!Release && `, version ${Release}`}
              </>
            ),
            Task: task ? taskLink(task) : Task,
          }}
        />
      </Card>
      {Log && (
        <>
          <h2>What the {TaskID ? "task" : "service"} logged around that time</h2>
          <Logs
            id={ID}
            name={Task ?? Service}
            source={taskLogs("services", Service, TaskID)}
            range={{ since: Log.Since, until: Log.Until }}
            exits={[arrival, ...(task ? exitsOf(task) : [])]}
          />
        </>
      )}
    </>
  );
}
