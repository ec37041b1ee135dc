// Applies the files in migrations/ that the database has not seen yet, in the order of their names.
import { readdir, readFile } from "node:fs/promises";
import pg from "pg";

const db = new pg.Client({ connectionString: process.env.DATABASE_URL });
await db.connect();

// All of it is one transaction. If a file fails, the process exits with an error, and the database is unchanged.
await db.query("begin");
await db.query("create table if not exists migrations (name text primary key)");
await db.query("lock table migrations");
const names = (await readdir("migrations")).filter((name) => name.endsWith(".sql")).sort();
for (const name of names) {
  const { rowCount } = await db.query("insert into migrations values ($1) on conflict do nothing", [name]);
  if (rowCount === 1) {
    console.log(`Applying ${name}`);
    await db.query(await readFile(`migrations/${name}`, "utf8")).catch((error) => {
      console.error(`${name} failed: ${error.message}`);
      process.exit(1);
    });
  }
}
await db.query("commit");
await db.end();
console.log("The database is up to date.");
