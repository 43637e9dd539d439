// Creating, editing and restarting a pipeline.

import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect } from "@playwright/test";
import { card, expectAccessible, test } from "./support/fixtures";
import { MARKUP, ticks } from "./support/topologies";

const COMMENT = `# ${MARKUP}\u202e`;
const SALES = `name = "sales"

[source.rows]
type = "file"
path = "sales.jsonl"
follow = true
shared = true
fields = { shop = "text", amount = "int" }

[bolt.totals]
sql = "SELECT shop, sum(amount) AS total FROM rows GROUP BY shop"

[result.totals]
`;

test("a pipeline is created, edited and restarted", async ({ page, context, cluster }) => {
  test.slow();
  const editor = page.getByRole("textbox", { name: "Pipeline file" });
  const dialog = page.getByRole("dialog");
  const review = page.getByRole("button", { name: "Review", exact: true });
  const apply = dialog.getByRole("button", { name: "Apply" });
  const text = (factor: number) => COMMENT + ticks("typed", factor);
  await cluster.signIn(context, "operate");
  await page.goto(cluster.url);
  await page.getByRole("link", { name: "New pipeline" }).click();
  await expect(card(page, "Editor").getByText("Valid", { exact: true })).toBeVisible();

  await test.step("errors appear in place", async () => {
    await editor.fill(text(2).replace("rate =", "raet ="));
    await expect(page.locator(".editor mark")).toHaveText("raet");
    await expect(review).toBeDisabled();
    await page.getByRole("button", { name: "Line 7, column 1" }).click();
    await expect(editor).toBeFocused();
    await expectAccessible(page);
  });

  await test.step("lines have numbers, and SQL has colours in both kinds of file", async () => {
    const keywords = page.locator(".editor .source .keyword");
    await editor.fill(`-- ${"long ".repeat(80)}\nCREATE TABLE t (n BIGINT);`);
    await expect(keywords).toHaveText(["CREATE", "TABLE"]);
    const second = await page.locator('.editor [data-line="2"]').boundingBox();
    const word = await keywords.first().boundingBox();
    expect(Math.abs((second?.y ?? 0) - (word?.y ?? 99))).toBeLessThan(6);

    await editor.fill(text(2));
    await expect(keywords.getByText("SELECT", { exact: true })).toBeVisible();
    await expect(page.locator(".editor .source")).toHaveText(text(2));
  });

  await test.step("create", async () => {
    await editor.fill(text(2));
    await review.click();
    await expect(dialog).toContainText("Create typed");
    await expect(page.locator("main img")).toHaveCount(0);
    await apply.click();
    await expect(page).toHaveURL(/topologies\/typed$/, { timeout: 130_000 });
    await page.getByRole("link", { name: "Views" }).click();
    await expect(card(page, "factor").getByText("2", { exact: true })).toBeVisible();
  });

  await test.step("unchanged text cannot be applied", async () => {
    await page.getByRole("link", { name: "Edit", exact: true }).click();
    await expect(editor).toHaveValue(text(2));
    await review.click();
    await expect(dialog).toContainText("typed is unchanged");
    await expect(apply).toBeDisabled();
    await dialog.getByRole("button", { name: "Cancel" }).click();
  });

  await test.step("an edit applies only to the planned revision", async () => {
    await editor.fill(text(3));
    await review.click();
    await expect(dialog.getByRole("deletion")).toContainText("n * 2");
    await expect(dialog.getByRole("insertion")).toContainText("n * 3");
    await expect(dialog).toContainText("from now on");
    await expectAccessible(page);

    await cluster.squall("deactivate", "typed");
    await cluster.squall("activate", "typed");
    await apply.click();
    await expect(dialog.getByRole("alert")).toContainText("SQ5004");
    await dialog.getByRole("button", { name: "Preview again" }).click();
    await apply.click();
    await page.getByRole("link", { name: "Views" }).click();
    await expect(card(page, "factor").getByText("3", { exact: true })).toBeVisible();
  });

  await test.step("log level and restart", async () => {
    await page.getByRole("link", { name: "Logs" }).click();
    await page.getByRole("button", { name: "Set log level" }).click();
    await dialog.getByRole("combobox").selectOption("warn");
    await dialog.getByRole("button", { name: "Set log level" }).click();
    await expect(card(page, "Logs")).toContainText("Level: warn");

    await page.getByRole("button", { name: "Restart" }).click();
    await dialog.getByRole("button", { name: "Restart" }).click();
    await expect(page.getByText("typed is restarting")).toBeVisible();
  });

  await cluster.squall("kill", "typed", "--after", "0s");
  await expect(page.getByText("This topology does not exist")).toBeVisible();
});

test("a rebuild that would not repeat its values must be chosen", async ({ page, context, cluster }) => {
  test.slow();
  const dialog = page.getByRole("dialog");
  const apply = dialog.getByRole("button", { name: "Apply", exact: true });
  const editor = page.getByRole("textbox", { name: "Pipeline file" });
  writeFileSync(join(cluster.folder, "sales.jsonl"), '{"shop":"a","amount":3}\n{"shop":"a","amount":4}\n');
  writeFileSync(join(cluster.folder, "sales.toml"), SALES);
  await cluster.squall("apply", "sales.toml");
  const total = () => cluster.squall("-o", "csv", "sql", "--cluster", "SELECT total FROM sales.totals").catch(String);
  await expect.poll(total).toBe("total\n7\n");

  await cluster.signIn(context, "operate");
  await page.goto(`${cluster.url}/#/topologies/sales`);
  await page.getByRole("link", { name: "Edit", exact: true }).click();
  await expect(editor).toHaveValue(SALES);
  await editor.fill(SALES.replace("sum(amount)", "sum(amount * 2)").replace("GROUP", "WHERE random() < 1 GROUP"));
  await page.getByRole("button", { name: "Review", exact: true }).click();
  await expect(dialog.getByRole("alert")).toContainText("--rebuild");
  await expect(apply).toBeDisabled();

  await dialog.getByLabel("Rebuild the results").check();
  await dialog.getByRole("button", { name: "Preview with these choices" }).click();
  await expect(dialog).toContainText("computed again from the history");
  await expectAccessible(page);
  await apply.click();
  await expect(page).toHaveURL(/topologies\/sales$/, { timeout: 130_000 });
  await expect.poll(total).toBe("total\n14\n");

  const plan = await cluster.json<{ pipelines: { warnings: string[] }[] }>(
    "apply",
    "sales.toml",
    "--dry-run",
    "--rebuild",
  );
  expect(plan.pipelines[0]?.warnings.join()).toContain("reverts the edit of sales that otto made in the dashboard");
  await cluster.squall("kill", "sales", "--after", "0s");
});

test("the read role gets no editor", async ({ page, context, cluster }) => {
  await cluster.signIn(context, "read");
  await page.goto(`${cluster.url}/#/editor`);
  await expect(page.getByText("The pipeline editor needs the operate role")).toBeVisible();
});
