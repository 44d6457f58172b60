import { readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { gzipSync } from "node:zlib";
import react from "@vitejs/plugin-react";
import { defineConfig } from "vite";

/** Compresses text files. Scripts, styles and licences are kept only compressed, which makes each binary 4 MB smaller. */
const packed = {
  name: "packed",
  closeBundle() {
    const files = readdirSync("dist", { recursive: true, encoding: "utf8" });
    for (const file of files.filter((file) => /\.(css|html|js|svg|txt)$/.test(file))) {
      const path = join("dist", file);
      writeFileSync(`${path}.gz`, gzipSync(readFileSync(path), { level: 9 }));
      if (/\.(css|js|txt)$/.test(file)) rmSync(path);
    }
  },
};

export default defineConfig({
  // The console is served below other paths, too: `sanctum console` has one for each host.
  base: "./",
  plugins: [react(), packed],
  build: {
    // The content security policy allows nothing that is written into a page.
    assetsInlineLimit: 0,
    // Of all that the page is made of: it is given on with the page.
    license: { fileName: "licences.txt" },
    // One script and one style sheet load faster than dozens.
    rolldownOptions: { output: { codeSplitting: { groups: [{ name: "main", tags: ["$initial"] }] } } },
    chunkSizeWarningLimit: 1500,
    reportCompressedSize: false,
  },
});
