// A part of the page whose code is loaded when it is first shown.

import type { ComponentType } from "preact";
import { useEffect, useState } from "preact/hooks";
import { Note, Skeleton } from "./layout";

/** The component that the module of `load` exports as `name`. */
export function lazy<Module, Name extends keyof Module>(load: () => Promise<Module>, name: Name) {
  type Props = Module[Name] extends ComponentType<infer Given> ? Given & object : never;
  let Component: ComponentType<Props> | undefined;
  return function Lazy(props: Props) {
    const [outcome, setOutcome] = useState<"loaded" | "failed">();
    useEffect(() => {
      load().then(
        (module) => {
          Component = module[name] as ComponentType<Props>;
          setOutcome("loaded");
        },
        () => setOutcome("failed"),
      );
    }, []);
    if (Component) return <Component {...props} />;
    return outcome === "failed" ? <NotLoaded /> : <Skeleton />;
  };
}

/**
 * A browser remembers that a module has failed, and an upgrade renames the files. A reload helps
 * with both.
 */
const NotLoaded = () => (
  <Note tone="bad">
    This page could not be loaded. Either the server is not responding, or Shoal has been upgraded.{" "}
    <button onClick={() => location.reload()}>Reload</button>
  </Note>
);
