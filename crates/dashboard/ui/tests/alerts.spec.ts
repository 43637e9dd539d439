// The page that lists firing alerts.

import { appendFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect } from "@playwright/test";
import { card, expectAccessible, test } from "./support/fixtures";
import { kill, reserveAddress, start, waitFor } from "./support/processes";
import { MARKUP } from "./support/topologies";

const PLANT = `
name = "plant"
parallelism = 2

[spout.readings]
type = "file"
path = "readings.jsonl"
follow = true
fields = { device = "text", temp = "int" }

[bolt.overheat]
type = "alert"
input = "readings"
key = ["device"]
when = "temp > 90"
labels = { severity = "page" }
message = "{{ device }} is at {{ temp }}"

[view.changes]
type = "table"
input = "overheat"
`;

test("the read role sees the empty state on a cluster", async ({ page, context, cluster }) => {
  expect((await context.request.get(`${cluster.url}/api/v1/alerts`)).status()).toBe(401);
  await cluster.signIn(context, "read");
  await page.goto(`${cluster.url}/#/alerts`);
  await expect(card(page, "Firing")).toContainText("No alerts are firing");
});

test("a local run lists alerts until they resolve, and reports a cut list", async ({ page, cluster: { folder } }) => {
  const address = await reserveAddress();
  const input = join(folder, "readings.jsonl");
  const append = (device: string, temp: number) => appendFileSync(input, `${JSON.stringify({ device, temp })}\n`);
  writeFileSync(input, "");
  writeFileSync(join(folder, "plant.toml"), PLANT);
  const run = start(folder, "plant", ["run", "plant.toml", "--ui", "--ui-port", new URL(`http://${address}`).port]);
  try {
    await waitFor("the dashboard", () => fetch(`http://${address}`));
    await page.goto(`http://${address}/#/topologies/plant`);
    await page.getByRole("link", { name: "Alerts", exact: true }).click();
    const firing = card(page, "Firing");
    await expect(firing).toContainText("No alerts are firing");

    append(MARKUP, 95);
    const cells = ["plant", "overheat", `device=${MARKUP}`, "severity=page", `${MARKUP} is at 95`, /\d/];
    await expect(firing.locator("tbody td")).toHaveText(cells);
    await expectAccessible(page);

    append(MARKUP, 20);
    await expect(firing).toContainText("No alerts are firing");

    for (let device = 0; device < 1001; device++) append(String(device), 99);
    await expect(page.getByText(/Showing the oldest 1.?000 of 1.?001 firing alerts/)).toBeVisible();
  } finally {
    await kill(run);
  }
});
