/** Resolves the links of a manual page. */

/** The file that a relative link on `page` names, as a path below docs/, and the link's anchor with its "#". */
export function resolve(page: string, link: string): { file: string; anchor: string } | undefined {
  const base = `https://manual.invalid/docs/${page}.md`;
  if (!URL.canParse(link, base)) return undefined;
  const { origin, pathname, hash } = new URL(link, base);
  if (origin !== new URL(base).origin || !pathname.startsWith("/docs/")) return undefined;
  return { file: pathname.slice("/docs/".length), anchor: hash };
}
