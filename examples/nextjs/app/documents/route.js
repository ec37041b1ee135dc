import { randomUUID } from "node:crypto";
import { mkdir, writeFile } from "node:fs/promises";
import { db } from "../../lib/db.js";
import { uploads } from "../../lib/uploads.js";

// This is a route handler and not a Server Action, because its address stays the same across releases.
// So a form that was opened before a release still works after it.
export async function POST(request) {
  // Refuses a form on another site (CSRF).
  if ((request.headers.get("Sec-Fetch-Site") ?? "same-origin") !== "same-origin") {
    return new Response("Uploads from other sites are not allowed.", { status: 403 });
  }

  const form = await request.formData().catch(() => new FormData());
  const title = form.get("title");
  const file = form.get("file");
  if (typeof title !== "string" || !title || !(file instanceof File)) {
    return new Response("A title and a file are required.", { status: 400 });
  }

  // The file is written first, so that no row refers to a missing file.
  const id = randomUUID();
  await mkdir(uploads, { recursive: true });
  await writeFile(`${uploads}/${id}`, file.stream(), { flush: true });
  await db.query("insert into documents (id, title, filename) values ($1, $2, $3)", [id, title, file.name]);
  return new Response(null, { status: 303, headers: { Location: "/" } });
}
