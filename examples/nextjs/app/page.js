import { connection } from "next/server";
import { db } from "../lib/db.js";

export default async function Page() {
  // Renders the page for each request. Otherwise Next.js would query the database during the build.
  await connection();
  const { rows } = await db.query("select id, title from documents order by created_at desc limit 100");
  return (
    <main>
      <h1>Documents</h1>
      <form action="/documents" method="post" encType="multipart/form-data">
        <label>
          Title: <input name="title" required />
        </label>
        <label>
          File: <input name="file" type="file" required />
        </label>
        <button>Upload</button>
      </form>
      <ul>
        {rows.map(({ id, title }) => (
          <li key={id}>
            <a href={`/documents/${id}`}>{title}</a>
          </li>
        ))}
      </ul>
    </main>
  );
}
