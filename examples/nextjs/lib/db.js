import pg from "pg";

// The pool connects at the first query, so the build needs no database.
export const db = new pg.Pool({ connectionString: process.env.DATABASE_URL, connectionTimeoutMillis: 5000 });

// An idle connection reports an error when the database restarts. The pool then replaces it.
db.on("error", (error) => console.error(`Lost a database connection: ${error.message}`));
