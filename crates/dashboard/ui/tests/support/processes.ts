// Runs the `squall` binary.

import { type ChildProcess, execFile, spawn } from "node:child_process";
import { createSocket } from "node:dgram";
import { once } from "node:events";
import { closeSync, openSync } from "node:fs";
import { createServer } from "node:net";
import { resolve } from "node:path";
import { setTimeout } from "node:timers/promises";
import { promisify } from "node:util";

const BINARY = resolve(process.env.SQUALL_BINARY_UNDER_TEST ?? "../../../target/debug/squall");
const WAIT_LIMIT_MS = 150_000;

/** The range is below the kernel's ephemeral ports, so no client takes a port before its server starts. */
const PORTS = { first: 12_000, count: 6000 };

/** The user's own settings must not point a test at another cluster. */
function environment(folder: string): NodeJS.ProcessEnv {
  return { PATH: process.env.PATH, HOME: folder };
}

/** Runs a command to its end, and returns its stdout. */
export async function run(folder: string, args: string[]): Promise<string> {
  return (await promisify(execFile)(BINARY, args, { cwd: folder, env: environment(folder) })).stdout;
}

/** Starts a long-running command that logs to `NAME.log`. It is killed when this process exits. */
export function start(folder: string, name: string, args: string[], stdout?: "pipe"): ChildProcess {
  const log = openSync(resolve(folder, `${name}.log`), "a");
  const child = spawn(BINARY, args, { cwd: folder, env: environment(folder), stdio: ["ignore", stdout ?? log, log] });
  closeSync(log);
  const stop = () => child.kill("SIGKILL");
  process.on("exit", stop);
  child.on("exit", () => process.off("exit", stop));
  return child;
}

export async function kill(child: ChildProcess): Promise<void> {
  if (child.kill("SIGKILL")) await once(child, "exit");
}

/** Calls `check` until it succeeds, and returns its value. */
export async function waitFor<T>(condition: string, check: () => Promise<T>): Promise<T> {
  const deadline = performance.now() + WAIT_LIMIT_MS;
  for (;;) {
    try {
      return await check();
    } catch (cause) {
      if (performance.now() > deadline) throw new Error(`timed out waiting for ${condition}`, { cause });
      await setTimeout(100);
    }
  }
}

/** Reserves a loopback address until this process exits. As in the Rust tests, the UDP port is the lock. */
export function reserveAddress(): Promise<string> {
  return waitFor("a free port", async () => {
    const port = PORTS.first + Math.floor(Math.random() * PORTS.count);
    await once(createSocket("udp4").bind(port, "127.0.0.1").unref(), "listening");
    const probe = createServer().listen(port, "127.0.0.1");
    await once(probe, "listening");
    await once(probe.close(), "close");
    return `127.0.0.1:${port}`;
  });
}
