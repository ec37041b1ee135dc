export default {
  // Builds a self-contained server into .next/standalone, which the Dockerfile copies.
  output: "standalone",
};
