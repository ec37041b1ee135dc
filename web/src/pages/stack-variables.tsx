// The variables that the cluster stores for a stack.

import { addStored, changeStored, fileName, removeStored } from "../actions/stack-variables";
import { v1, type V1 } from "../api/client";
import { sortedBy } from "../format";
import { href } from "../state/address";
import { useLoad } from "../state/load";
import { Do } from "../ui/action";
import { Card, Loaded, Note } from "../ui/layout";
import { Table } from "../ui/table";
import { code } from "../ui/text";

type Variable = V1["StoredVariable"];

const STATES = { deployed: "Deployed", pending: "Pending deployment", unused: "Unused" };

const keyOf = ({ Key }: Variable) => `${fileName(Key)} ${Key.Name}`;

/** `.env` may be an `env_file` too, and then has each variable twice. */
const distinct = (all: Variable[]) => [...new Map(all.map((it) => [keyOf(it), it])).values()];

const valueCell = ({ Value }: Variable) =>
  Value == null ? (
    <span class="muted">Only secrets use it, so it is never shown.</span>
  ) : (
    <details>
      <summary class="muted">Show</summary>
      {code(Value) || <span class="muted">It is empty.</span>}
    </details>
  );

export function StackVariables({
  stack,
  version,
}: {
  stack: string;
  version?: V1["StackVersion"];
}) {
  const stored = useLoad(`${stack} ${version?.DeploymentID}`, () =>
    v1("get", "/stacks/{name}/variables", { name: stack }),
  );
  const card = ({ Variables, Files }: V1["StackVariables"]) => (
    <Card title="Variables" aside={<Do action={addStored(stack, Files)} />}>
      <p class="body muted">
        Deployments use these variables instead of <code>.env</code> and the other env files. Keep a
        copy outside of the cluster too, because they are lost if the cluster is lost.
      </p>
      {Variables.some((it) => it.State === "pending") && (
        <Note tone="warn">
          Some values take effect with the next <code>shoal deploy</code>. If a variable is used by{" "}
          <a href={href("stacks", stack, "file")}>the file</a> or its secrets, you can also deploy
          that file here.
        </Note>
      )}
      <Table
        rows={sortedBy(distinct(Variables), keyOf)}
        keyOf={keyOf}
        empty={{ icon: "stacks", title: "No stored variables" }}
        columns={[
          { title: "Name", value: (it) => it.Key.Name, cell: (it) => code(it.Key.Name) },
          { title: "Value", cell: valueCell },
          { title: "File", value: (it) => fileName(it.Key) },
          { title: "State", value: (it) => STATES[it.State] },
          {
            title: "",
            cell: (it) => (
              <>
                <Do action={changeStored(stack, it)} />
                <Do action={removeStored(stack, it.Key)} />
              </>
            ),
          },
        ]}
      />
    </Card>
  );
  return <Loaded from={stored}>{card}</Loaded>;
}
