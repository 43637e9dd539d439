// `squall run --ui`, which has no cluster and no sign-in.

import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect } from "@playwright/test";
import { card, test } from "./support/fixtures";
import { kill, reserveAddress, start, waitFor } from "./support/processes";

const FLOOD = `
name = "flood"
parallelism = 1

[spout.numbers]
type = "generator"
fields = { n = { type = "sequence" } }

[sink.slow]
type = "stdout"
input = "numbers"
`;

test("a local run shows its graph, its bottleneck and a tap", async ({ page, cluster: { folder } }) => {
  const address = await reserveAddress();
  writeFileSync(join(folder, "flood.toml"), FLOOD);
  const run = start(
    folder,
    "flood",
    ["run", "flood.toml", "--ui", "--ui-port", new URL(`http://${address}`).port],
    "pipe",
  );
  // Reading the output slowly makes the sink the bottleneck.
  const reader = setInterval(() => run.stdout?.read(), 50);
  try {
    await waitFor("the dashboard", () => fetch(`http://${address}`));
    await page.goto(`http://${address}`);
    await expect(page).toHaveURL(/#\/topologies\/flood$/);
    await expect(page.getByRole("link", { name: /^slow: .*Bottleneck/ })).toBeVisible();
    await expect(card(page, "Guarantees")).toContainText(/slow.*Best effort.*no --state/);
    await expect(page.getByRole("link", { name: /Workers|Logs/ })).toHaveCount(0);
    await expect(page.getByRole("button", { name: /Kill|Sign out/ })).toHaveCount(0);

    await page.getByRole("link", { name: "Tap numbers → slow" }).press("Enter");
    await expect(card(page, "Tap: numbers → slow").locator("tbody tr").first()).toBeVisible();
  } finally {
    clearInterval(reader);
    await kill(run);
  }
  await expect(page.getByRole("alert").first()).toContainText("Disconnected");
});
