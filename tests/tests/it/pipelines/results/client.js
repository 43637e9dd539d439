// Prints what node-postgres gets from the server at the URL in the first argument.
const { Client } = require("pg");

const STATEMENTS = [
  ["SELECT * FROM shop.customers WHERE id = $1", (run) => [run]],
  ["SELECT id FROM shop.customers WHERE name = $1", (run) => [`O'Neil \\ é ${run}`]],
  ["SELECT id FROM shop.customers WHERE id = ANY($1) ORDER BY id", (run) => [[run, run + 10]]],
  [
    "SELECT vip, count(*) AS n FROM shop.customers WHERE since > $1 GROUP BY vip ORDER BY vip LIMIT $2",
    (run) => [new Date(Date.UTC(2024, 0, 1, 0, 0, run)), run],
  ],
];

async function main() {
  const client = new Client({ connectionString: process.argv[2] });
  await client.connect();

  for (const [index, [text, values]] of STATEMENTS.entries()) {
    for (let run = 1; run <= 7; run++) {
      const answer = await client.query({ name: `statement${index}`, text, values: values(run) });
      console.log(answer.rowCount, JSON.stringify(answer.rows));
    }
  }

  await client.query("SELECT * FROM shop.missing").catch((error) => console.log(error.code));
  console.log((await client.query("SELECT count(*) FROM shop.customers")).rows);
  await client.end();
}

main();
