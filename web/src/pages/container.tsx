// The containers of the machine that the page talks to, and one of them.

import { control, remove } from "../actions/object";
import { canWrite, isNotFound } from "../api/client";
import type { Container } from "../api/docker";
import { containerLogs } from "../api/logs";
import { imageName, shellWords, shortId } from "../format";
import { Conditions } from "../parts/conditions";
import { Link } from "../parts/links";
import { Logs } from "../parts/logs";
import { environment, labelLines, resources } from "../parts/settings";
import { ContainerTable } from "../parts/tables";
import { Terminal } from "../parts/terminal";
import { Usage } from "../parts/usage";
import { href } from "../state/address";
import { useEngine } from "../state/load";
import { containerState } from "../state/objects";
import { inCluster, onlyHere } from "../state/status";
import { Do } from "../ui/action";
import { Card, Facts, Loaded, Missing, Page, Tabs } from "../ui/layout";
import { code, Prose, When } from "../ui/text";

export const Containers = () => (
  <Page title="Containers" summary={onlyHere()}>
    <Card>
      <ContainerTable filter="Filter containers" />
    </Card>
  </Page>
);

export function ContainerPage({ name }: { name: string }) {
  const found = useEngine<Container>(`/containers/${encodeURIComponent(name)}/json`, "container");
  if (isNotFound(found.error)) {
    return <Missing kind="container" name={shortId(name)} />;
  }
  return <Loaded from={found}>{(container) => <Found container={container} />}</Loaded>;
}

function Found({ container }: { container: Container }) {
  const { Id, State, Config } = container;
  const name = container.Name.slice(1);
  const actions = State.Running ? (
    <>
      <Do action={control("restart", name, Id)} />
      <Do action={control("stop", name, Id)} />
    </>
  ) : (
    <>
      <Do action={control("start", name, Id)} />
      <Do action={remove("container", name, Id)} />
    </>
  );
  const overview = (
    <>
      <Conditions about={(it) => it.ID === Id} />
      <Summary container={container} />
      <Usage of={{ container: Id }} />
    </>
  );
  return (
    <Page
      title={name}
      parents={{ Containers: href("containers") }}
      state={containerState(Id, State.Status)}
      summary={imageName(Config.Image)}
      actions={actions}
    >
      <Tabs
        tabs={{
          overview,
          logs: <Logs id={State.StartedAt} name={name} source={containerLogs(Id, Config.Tty)} />,
          terminal: canWrite("admin") && <Terminal target={{ container: shortId(Id) }} />,
          settings: <Settings container={container} />,
        }}
      />
    </Page>
  );
}

function Summary({ container }: { container: Container }) {
  const { State, Config, NetworkSettings } = container;
  // Docker gives the year 1 for what has not happened.
  const when = (time: string) => Date.parse(time) > 0 && <When time={time} />;
  const task = Config.Labels["com.docker.swarm.task.id"];
  const exit = `code ${State.ExitCode}${State.OOMKilled ? ", out of memory" : ""}`;
  return (
    <Card>
      <Facts
        facts={{
          Task: task && inCluster() && <Link to="tasks" name={task} />,
          Started: when(State.StartedAt),
          "Last exit": !State.Running && when(State.FinishedAt) && [when(State.FinishedAt), exit],
          Error: State.Error && <Prose text={State.Error} />,
          Health: State.Health?.Status,
          Restarts: container.RestartCount,
          Addresses: Object.entries(NetworkSettings.Networks).map(
            ([network, it]) => it.IPAddress && `${it.IPAddress} in ${network}`,
          ),
          Ports: Object.entries(NetworkSettings.Ports).map(
            ([port, open]) => open?.[0] && code(`${open[0].HostPort}:${port}`),
          ),
          ID: code(shortId(container.Id)),
        }}
      />
    </Card>
  );
}

const Settings = ({ container: { Config, HostConfig, ...it } }: { container: Container }) => (
  <Card>
    <Facts
      facts={{
        Image: code(Config.Image),
        Command: code(shellWords([it.Path, ...it.Args])),
        User: Config.User,
        Environment: environment(Config.Env),
        Limits: resources({ NanoCPUs: HostConfig.NanoCpus, MemoryBytes: HostConfig.Memory }),
        Restart: HostConfig.RestartPolicy?.Name,
        Mounts: it.Mounts.map((mount) =>
          code(`${mount.Name ?? mount.Source}:${mount.Destination}`),
        ),
        Labels: labelLines(Config.Labels),
      }}
    />
  </Card>
);
