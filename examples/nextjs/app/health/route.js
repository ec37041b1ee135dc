import { db } from "../../lib/db.js";

// Fails if the database can't be reached, so a release with a wrong DATABASE_URL never receives requests.
export async function GET() {
  await db.query("select 1");
  return new Response("ok");
}
