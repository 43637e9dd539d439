// `squall run --ui`, which has no cluster and no sign-in.

import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect } from "@playwright/test";
import { card, expectAccessible, test } from "./support/fixtures";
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

const CURVE = `
name = "curve"
parallelism = 1

[spout.points]
type = "file"
path = "points.csv"
fields = { x = "int", y = "int", label = "text" }

[view.all]
input = "points"
type = "line"
x = "x"
y = "y"

[view.last]
input = "points"
type = "table"
limit = 2
`;

test("a local run charts a long range, exports CSV and runs queries", async ({ page, cluster: { folder } }) => {
  const rows = Array.from({ length: 5000 }, (_, x) => `${x},${x % 10},plain\n`);
  writeFileSync(join(folder, "points.csv"), `x,y,label\n${rows.join("")}5000,-7,=1+1\n`);
  writeFileSync(join(folder, "curve.toml"), CURVE);
  const run = start(folder, "curve", ["run", "curve.toml", "--ui", "--ui-port", "0"]);
  try {
    const printed = async () => new URL(readFileSync(join(folder, "curve.log"), "utf8").match(/http:\S+/)?.[0] ?? "");
    await page.goto((await waitFor("the dashboard's URL", printed)).href);

    await test.step("chart", async () => {
      const chart = card(page, "all");
      await expect(chart).toContainText(/Downsampled to [\d,]+ points from 5,001 rows/);
      await expect(page.getByText("Finished", { exact: true })).toBeVisible();
      await chart.getByRole("button", { name: "Zoom in" }).click();
      await expect(chart).toContainText("1,250 to 3,750");
      await chart.getByRole("button", { name: "Show the whole range" }).click();
      await chart.locator(".u-over").dragTo(chart.locator(".u-over"), { sourcePosition: { x: 0, y: 9 } });
      await page.mouse.move(0, 0);
      await expect(chart).toContainText(/\b[\d.]+ to 2,[45]\d\d/);
    });

    await test.step("export", async () => {
      await expect(card(page, "last")).toContainText("Showing the latest 2 rows");
      const download = page.waitForEvent("download");
      await card(page, "last").getByRole("button", { name: "Save as CSV" }).click();
      const csv = readFileSync(await (await download).path(), "utf8");
      expect(csv).toBe(`\ufeff"x","y","label"\r\n4999,9,"plain"\r\n5000,-7,"'=1+1"\r\n`);
    });

    await test.step("definition", async () => {
      await page.getByRole("link", { name: "Definition" }).click();
      await expect(card(page, "Pipeline file")).toContainText('path = "points.csv"');
    });

    await test.step("query", async () => {
      expect(page.url()).not.toContain("token");
      await page.getByRole("link", { name: "Query" }).click();
      const editor = page.getByRole("textbox", { name: "SQL" });
      await editor.fill("SELECT lable FROM points");
      await expect(page.locator(".editor mark")).toHaveText("lable");
      await editor.fill("SELECT count(*) AS n FROM points GROUP BY ");
      await editor.pressSequentially("lab");
      await expect(page.getByRole("option", { selected: true })).toHaveText("labeltext");
      await expectAccessible(page);
      await editor.press("Enter");
      await expect(editor).toHaveValue(/GROUP BY label$/);
      await expect(card(page, "Preview").getByRole("cell", { name: "5000" })).toBeVisible();
    });
  } finally {
    await kill(run);
  }
});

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
