import { openAsBlob } from "node:fs";
import { notFound } from "next/navigation";
import { db } from "../../../lib/db.js";
import { uploads } from "../../../lib/uploads.js";

export async function GET(request, { params }) {
  const { id } = await params;
  if (!/^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$/.test(id)) notFound();
  const { rows } = await db.query("select filename from documents where id = $1", [id]);
  if (rows.length === 0) notFound();

  // As an attachment, so that a browser never runs an uploaded HTML file as a page of this site.
  return new Response(await openAsBlob(`${uploads}/${id}`), {
    headers: {
      "Content-Type": "application/octet-stream",
      "Content-Disposition": `attachment; filename*=UTF-8''${encodeURIComponent(rows[0].filename).replaceAll("'", "%27")}`,
    },
  });
}
