// Finds and configures Chromium.

import { existsSync } from "node:fs";
import { delimiter, join } from "node:path";
import type { LaunchOptions, Page } from "@playwright/test";

/** Each test cluster has its own certificate authority, which the browser does not know. */
export const CONTEXT = { viewport: { width: 1440, height: 900 }, ignoreHTTPSErrors: true };

export function launchOptions(): LaunchOptions {
  const onPath = (process.env.PATH ?? "").split(delimiter).map((folder) => join(folder, "chromium"));
  const executablePath = process.env.CHROMIUM ?? onPath.find(existsSync);
  if (!executablePath) throw new Error("cannot find `chromium` on the PATH; install it, or set CHROMIUM to its path");
  const offline = ["--disable-background-networking", "--disable-component-update", "--disable-sync", "--disable-quic"];
  return { executablePath, args: [...offline, "--disable-gpu", "--no-first-run"] };
}

/** Serves the bundle in `$SQUALL_UI_BUNDLE`, if that is set, instead of the one in the binary. */
export async function overrideBundle(page: Page): Promise<void> {
  const folder = process.env.SQUALL_UI_BUNDLE;
  if (!folder) return;
  for (const name of ["app.js", "app.css"]) {
    await page.route(`**/${name}`, (route) => route.fulfill({ path: join(folder, name) }));
  }
}
