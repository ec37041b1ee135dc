import path from "node:path";

// compose.yaml mounts the volume here. Uploads can't go into public/, because Next.js lists that directory only at startup.
export const uploads = path.join(process.cwd(), "uploads");
