// The fixtures and checks that all tests share.

import { appendFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test as base, expect, type Locator, type Page } from "@playwright/test";
import axe from "axe-core";
import { overrideBundle } from "./browser";
import { Cluster } from "./cluster";
import { SHOP } from "./topologies";

export const test = base.extend<object, { cluster: Cluster }>({
  /** Three masters and two workers that run the topology `shop`. After a failure, the next test gets a new cluster. */
  cluster: [
    // biome-ignore lint/correctness/noEmptyPattern: Playwright reads a fixture's dependencies from this pattern
    async ({}, use) => {
      const cluster = new Cluster();
      try {
        await cluster.start(3, 2);
        writeFileSync(join(cluster.folder, "orders.jsonl"), "");
        await cluster.submit(SHOP);
        await use(cluster);
      } catch (error) {
        console.error(cluster.logs());
        throw error;
      } finally {
        await cluster.stop();
      }
    },
    { scope: "worker", timeout: 300_000 },
  ],

  /** Fails the test on a script error, a script dialog or a violation of the content security policy. */
  page: async ({ page, cluster }, use, info) => {
    const problems: string[] = [];
    page.on("pageerror", (error) => problems.push(String(error.stack)));
    page.on("dialog", (dialog) => problems.push(`dialog: ${dialog.message()}`));
    page.on("console", (message) => /Content.Security.Policy/i.test(message.text()) && problems.push(message.text()));
    await overrideBundle(page);
    await use(page);
    if (info.status !== info.expectedStatus) console.error(cluster.logs());
    expect(problems).toEqual([]);
  },
});

/** Appends a line to the input of `shop`. The topology doubles `amount` into `price`. */
export function addOrder(cluster: Cluster, order: { shop: string; amount: number | string; id?: bigint }): void {
  const fields = JSON.stringify({ shop: order.shop, amount: order.amount, at: new Date().toISOString() });
  appendFileSync(join(cluster.folder, "orders.jsonl"), `{"id":${order.id ?? 1},${fields.slice(1)}\n`);
}

export function card(page: Page, name: string | RegExp): Locator {
  return page.getByRole("region", { name, exact: true });
}

/** Returns the value of a figure or fact by its label. */
export function figure(within: Page | Locator, label: string): Locator {
  return within.locator(`dt:text-is("${label}") + dd`);
}

async function violations(page: Page, options: axe.RunOptions): Promise<string[]> {
  const found = await page.evaluate(async (options) => {
    const { axe: injected } = window as unknown as { axe: typeof axe };
    return (await injected.run({ ...options, resultTypes: ["violations"], preload: false })).violations;
  }, options);
  return found.flatMap(({ id, nodes }) => nodes.map((node) => `${id}: ${node.html}: ${node.failureSummary}`));
}

/** Checks the page with axe in both themes, and checks that it fits a phone's width. */
export async function expectAccessible(page: Page): Promise<void> {
  if (!(await page.evaluate(() => "axe" in window))) await page.evaluate(axe.source);
  expect(await violations(page, {}), "light theme").toEqual([]);
  await page.emulateMedia({ colorScheme: "dark" });
  expect(await violations(page, { runOnly: ["color-contrast"] }), "dark theme").toEqual([]);
  await page.emulateMedia({ colorScheme: "light" });

  const viewport = page.viewportSize();
  await page.setViewportSize({ width: 360, height: 740 });
  await expect
    .poll(() => page.evaluate(() => document.documentElement.scrollWidth), "page width")
    .toBeLessThanOrEqual(360);
  if (viewport) await page.setViewportSize(viewport);
}
