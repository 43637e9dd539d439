// An open page while workers and masters fail. These tests run last, because they damage the shared cluster.

import { expect } from "@playwright/test";
import { addOrder, card, expectAccessible, figure, test } from "./support/fixtures";

test("killing a worker visibly moves its work, and erases no view", async ({ page, context, cluster }) => {
  await cluster.signIn(context, "read");
  addOrder(cluster, { shop: "before the failure", amount: 1 });
  await page.goto(`${cluster.url}/#/topologies/shop/views`);
  await expect(card(page, "Latest orders")).toContainText("before the failure");
  // After a checkpoint that started later, the source will not read the row again.
  const latest = async () =>
    (await cluster.json<{ checkpoints: { number: number }[] }>("checkpoints", "shop")).checkpoints.reduce(
      (most, it) => Math.max(most, it.number),
      0,
    );
  const before = await latest();
  addOrder(cluster, { shop: "ends the idleness", amount: 1 });
  await expect.poll(latest).toBeGreaterThan(before + 1);

  await page.goto(`${cluster.url}/#/workers`);
  const busy = card(page, /^worker-/).filter({ has: page.getByRole("link", { name: "shop" }) });
  const name = await busy.first().getByRole("heading").innerText();

  await cluster.kill(name);
  await expect(card(page, name)).toContainText("Dead");
  await expect(card(page, name)).toContainText("No work is assigned");
  await expect(busy).toContainText("Running");
  await expect(busy).toContainText("orders");

  await page.getByRole("link", { name: "Overview" }).click();
  await expect(figure(page, "Workers alive")).toHaveText("1 of 2");
  await expect(card(page, "Problems")).toContainText(new RegExp(`${name}.*Next step: `));
  await expectAccessible(page);

  addOrder(cluster, { shop: "after the failure", amount: 1 });
  await page.goto(`${cluster.url}/#/topologies/shop/views`);
  await expect(card(page, "Latest orders")).toContainText(/after the failure.*before the failure/);
});

test("a page stays live across a change of leader and a restart of its master", async ({ page, context, cluster }) => {
  const leaderOf = async () => (await cluster.json<{ leader: string }>("status")).leader;
  const leader = await leaderOf();
  const follower = cluster.masters.find((master) => master.name !== leader);
  if (!follower) throw new Error("the cluster has no follower");
  await cluster.signIn(context, "read", follower.url);
  await page.goto(`${follower.url}/#/topologies/shop/views`);
  const expectLive = async (shop: string) => {
    addOrder(cluster, { shop, amount: 1 });
    await expect(card(page, "Latest orders")).toContainText(shop);
    await expect(page.getByRole("alert")).toHaveCount(0);
  };
  await expectLive("before the election");

  await cluster.kill(leader);
  await expectLive("after the election");

  await cluster.kill(follower.name);
  await expect(page.getByRole("alert")).toContainText("Disconnected. Reconnecting");
  await expect(card(page, "Latest orders")).toContainText("after the election");
  cluster.restart(follower.name);
  await expectLive("after the restart");

  await page.getByRole("link", { name: "Masters" }).click();
  await expect(page.getByRole("row", { name: leader })).toContainText("Unreachable");
  await expect(figure(page, "Leader")).toHaveText(await leaderOf());

  const third = cluster.masters.find(({ name }) => name !== leader && name !== follower.name);
  await cluster.kill(third?.name ?? "");
  await page.getByRole("link", { name: "Overview" }).click();
  await expect(page.getByRole("alert")).toContainText("The masters have no leader");
  await expect(page.getByRole("row", { name: "shop" })).toContainText("Unknown");
  await expect(figure(page, "Throughput")).toHaveText("–");
});
