import { defineConfig } from "@playwright/test";
import { CONTEXT, launchOptions } from "./tests/support/browser";

export default defineConfig({
  testDir: "tests",
  outputDir: "../../../target/browser-tests",
  // The tests share one cluster, and run in the order of their file names.
  workers: 1,
  retries: 0,
  forbidOnly: true,
  reporter: "list",
  // The limits are generous because the tests must pass on a heavily loaded machine.
  timeout: 300_000,
  expect: { timeout: Number(process.env.SQUALL_WAIT_MS ?? 90_000) },
  use: {
    launchOptions: launchOptions(),
    ...CONTEXT,
    actionTimeout: Number(process.env.SQUALL_WAIT_MS ?? 90_000),
    contextOptions: { reducedMotion: "reduce" },
    screenshot: "only-on-failure",
  },
});
