// What a browser sees before it has logged in, and who it is afterwards.

import type { ComponentChildren as Children } from "preact";
import { useState } from "preact/hooks";
import { onPort, type V1 } from "../api/client";
import { loginFailure, logInWith, logOut, providers } from "../api/login";
import { useLoad } from "../state/load";
import { describeGrant } from "../state/objects";
import { Card, Empty, Failure, Skeleton } from "../ui/layout";
import { Command } from "../ui/text";

const Gate = ({ children }: { children: Children }) => (
  <main class="gate">
    <h1>Shoal</h1>
    {children}
  </main>
);

export function Login() {
  const failure = loginFailure.use();
  return onPort ? (
    <Gate>
      {failure && <Failure error={failure} />}
      <Ways />
    </Gate>
  ) : (
    <Gate>
      <Card>
        <Empty
          icon="secrets"
          title="This page needs a new link"
          text="Each link works once. Open the newest one that this command has printed, or run it again."
          command="shoal ui"
        />
      </Card>
    </Gate>
  );
}

function Ways() {
  const { data, error } = useLoad("providers", providers);
  return (
    <Card>
      <div class="ways">
        <h2>Log in</h2>
        {error ? <Failure error={error} /> : !data && <Skeleton />}
        {data?.map(({ Name }) => (
          <button type="button" class="primary" onClick={() => logInWith(Name)}>
            Log in with {Name}
          </button>
        ))}
        <p class="muted">
          {data?.length ? "Or, if" : "If"} you have logged in on the command line, this command
          prints a single-use login link:
        </p>
        <Command line="shoal ui --link" />
        <p class="muted">If you have no account, ask an admin of this cluster for an invitation.</p>
      </div>
    </Card>
  );
}

/** The whole page of somebody who has no role. */
export const NoGrants = ({ caller }: { caller: V1["Whoami"] }) => (
  <Gate>
    <Card>
      <Empty
        icon="secrets"
        title="You have no role yet"
        text="An admin can give you one. Reload this page afterwards."
        command={`shoal user grant ${caller.Name} --role viewer --stack STACK`}
      />
    </Card>
    <Account caller={caller} />
  </Gate>
);

export function Account({ caller }: { caller: V1["Whoami"] }) {
  const [failure, setFailure] = useState<Error>();
  const grants = caller.Grants.map(describeGrant);
  return (
    <section class="account" aria-label="Account">
      <div>
        <b title={caller.Subject ?? undefined}>{caller.Name}</b>
        <span title={grants.join("\n")}>{grants.join("; ")}</span>
      </div>
      {onPort && (
        <button type="button" onClick={() => void logOut().catch(setFailure)}>
          Log out
        </button>
      )}
      {failure && <Failure error={failure} />}
    </section>
  );
}
