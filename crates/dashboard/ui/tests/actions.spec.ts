// Every action, from its preview to its effect on the cluster.

import { expect, type Locator, type Page } from "@playwright/test";
import { card, expectAccessible, figure, test } from "./support/fixtures";
import { ticks } from "./support/topologies";

test.beforeEach(({ context, cluster }) => cluster.signIn(context, "operate"));

/** Opens an action's dialog, and waits for a preview that shows `command`. */
async function preview(page: Page, verb: string, command: string, within: Page | Locator = page): Promise<Locator> {
  await within.getByRole("button", { name: verb, exact: true }).click();
  const dialog = page.getByRole("dialog");
  await expect(dialog).toContainText(command);
  return dialog;
}

async function confirm(dialog: Locator, verb: string): Promise<void> {
  await dialog.getByRole("button", { name: verb, exact: true }).click();
  await expect(dialog).toBeHidden();
}

test("a topology is deactivated, activated, rebalanced, rolled back and killed", async ({ page, cluster }) => {
  const state = async () => {
    const { topologies } = await cluster.json<{ topologies: { name: string; state: string }[] }>("topologies");
    return topologies.find((it) => it.name === "ticks")?.state;
  };
  await page.goto(`${cluster.url}/#/topologies/ticks`);
  await expect(page.getByText("This topology does not exist")).toBeVisible();
  await cluster.submit(ticks("ticks", 2));
  await expect(figure(page, "Throughput")).toHaveText(/^[1-9].*\/s/);

  await test.step("cancelling changes nothing", async () => {
    const dialog = await preview(page, "Deactivate", "squall deactivate ticks");
    await page.keyboard.press("Escape");
    await expect(dialog).toBeHidden();
    await expect(page.getByRole("button", { name: "Deactivate" })).toBeFocused();
    expect(await state()).toBe("active");
  });

  await test.step("deactivate", async () => {
    await confirm(await preview(page, "Deactivate", "squall deactivate ticks"), "Deactivate");
    await expect(page.getByText("Inactive", { exact: true })).toBeVisible();
    expect(await state()).toBe("inactive");
  });

  await test.step("an outdated preview is refused", async () => {
    const dialog = await preview(page, "Activate", "squall activate ticks");
    await cluster.squall("activate", "ticks");
    await cluster.squall("deactivate", "ticks");
    await dialog.getByRole("button", { name: "Activate" }).click();
    await expect(dialog.getByRole("alert")).toBeVisible();
    expect(await state()).toBe("inactive");
    await dialog.getByRole("button", { name: "Preview again" }).click();
    await confirm(dialog, "Activate");
    expect(await state()).toBe("active");
  });

  await test.step("rebalance", async () => {
    const dialog = await preview(page, "Rebalance", "squall rebalance ticks");
    await dialog.getByLabel(/^scaled/).fill("2");
    await expect(dialog).toContainText("scaled=2");
    await expectAccessible(page);
    await confirm(dialog, "Rebalance");
    await page.getByRole("link", { name: /^scaled: / }).click();
    await expect(card(page, "scaled")).toContainText("2 executors");
  });

  await test.step("roll back", async () => {
    await page.getByRole("link", { name: "Views" }).click();
    await cluster.submit(ticks("ticks", 3), "--update", "--in-place", "--start-empty");
    await expect(card(page, "factor").getByText("3", { exact: true })).toBeVisible();
    await page.getByRole("link", { name: "Versions" }).click();
    await expect(card(page, "Changes").getByRole("deletion").first()).toContainText("SELECT n * 2");
    await expect(card(page, "Changes").getByRole("insertion").first()).toContainText("SELECT n * 3");
    await confirm(await preview(page, "Roll back", "squall rollback ticks@1"), "Roll back");
    await page.getByRole("link", { name: "Views" }).click();
    await expect(card(page, "factor").getByText("2", { exact: true })).toBeVisible();
  });

  await test.step("kill", async () => {
    const dialog = await preview(page, "Kill", "squall kill ticks");
    await dialog.getByLabel("Seconds to wait").fill("0");
    await expect(dialog).toContainText("--after");
    await confirm(dialog, "Kill");
    await expect(page.getByText("This topology does not exist")).toBeVisible();
    expect(await state()).toBeUndefined();
  });

  await page.getByRole("link", { name: "Events" }).click();
  await expect(page.getByRole("row").filter({ hasText: "topology-killed" })).toContainText("otto");
});

test("draining a worker moves its work", async ({ page, cluster }) => {
  await page.goto(`${cluster.url}/#/workers`);
  const busy = card(page, /^worker-/).filter({ has: page.getByRole("link", { name: "shop" }) });
  const name = await busy.first().getByRole("heading").innerText();
  const worker = card(page, name);

  const dialog = await preview(page, "Drain", `squall drain ${name}`, worker);
  await expect(dialog.getByText(`${name} is being drained`)).toHaveText(/^\d+ executors? of shop would move from /);
  await dialog.getByText("Show each executor").click();
  await expect(dialog.getByRole("table", { name: "Moves" })).toContainText("shop/");
  await confirm(dialog, "Drain");
  await expect(worker).toContainText("Draining");
  await expect(worker).toContainText("No work is assigned");
  await expect(busy).toContainText("Running");

  await confirm(await preview(page, "Undrain", `squall undrain ${name}`, worker), "Undrain");
  await expect(worker).not.toContainText("Draining");
});
