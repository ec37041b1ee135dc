// Deploys an application for a test, and visits it.

import { execFile } from "node:child_process";
import { mkdtempSync, writeFileSync } from "node:fs";
import { promisify } from "node:util";
import { shoal } from "./harness";

/** Deploys the text of a Compose file, and waits for the outcome unless a flag says otherwise. */
export function deploy(stack: string, text: string, ...flags: string[]) {
  const file = `${mkdtempSync(`${stack}-`)}/compose.yaml`;
  writeFileSync(file, text);
  return shoal("manager1", "stack", "deploy", "--resolve-image=never", "-c", file, ...flags, stack);
}

/**
 * Sends `count` requests to the proxy of manager1, one after another, and returns their statuses.
 */
export async function visit(host: string, path = "/", count = 1) {
  const curl = ["curl", "-sk", "--noproxy", "*", "-m", "10", "-w", "%{stderr}%{http_code}\n"];
  const target = ["--resolve", `${host}:443:127.0.0.1`, `https://${host}${path}?n=[1-${count}]`];
  const words = [`--net=${process.env.NETNS}/manager1`, ...curl, ...target];
  const { stderr } = await promisify(execFile)("nsenter", words);
  return stderr.trim().split("\n").map(Number);
}
