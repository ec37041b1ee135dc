// The newest version of every stack, in one request.

import { v1 } from "../api/client";
import { useLoad } from "./load";

const EVERY_MS = 5000;

/** The stacks that the caller sees. Those that Docker's client has deployed are not among them. */
export const useStacks = () =>
  useLoad("", (signal) => v1("get", "/stacks", { signal }), { everyMs: EVERY_MS });
