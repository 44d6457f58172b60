/** Renders one page of the manual. The build bundles the files of docs/, so the manual works offline. */

import { Content } from "@patternfly/react-core";
import { useQuery } from "@tanstack/react-query";
import { memo, useEffect } from "react";
import Markdown, { type Components } from "react-markdown";
import rehypeSlug from "rehype-slug";
import remarkGfm from "remark-gfm";
import { Answered, Nothing } from "../../parts/trouble";
import { resolve } from "./links";

const DOCS = "../../../../docs/";
const TEXTS = import.meta.glob<string>(["../../../../docs/*.md", "../../../../docs/reference/*.md"], {
  query: "?raw",
  import: "default",
});
const IMAGES = import.meta.glob<string>("../../../../docs/*/*.{png,svg}", {
  query: "?url",
  import: "default",
  eager: true,
});

/** Keeps the IDs of headings apart from the console's own IDs. */
const PREFIX = "manual-";

const componentsOf = (page: string): Components => ({
  a({ href = "", children }) {
    const to = resolve(page, href);
    if (to && DOCS + to.file in TEXTS)
      return <a href={`#/manual/${to.file.replace(/\.md$/, "")}${to.anchor}`}>{children}</a>;
    const address = to ? IMAGES[DOCS + to.file] : /^https?:/.test(href) && href;
    // Other files of the source tree are not bundled.
    if (!address) return children;
    return (
      <a href={address} target="_blank" rel="noreferrer">
        {children}
      </a>
    );
  },
  img({ src = "", alt }) {
    const address = IMAGES[DOCS + resolve(page, src)?.file];
    return address ? <img src={address} alt={alt} /> : alt;
  },
  table: ({ children }) => (
    // biome-ignore lint/a11y/noNoninteractiveTabindex: keyboard users must be able to scroll a wide table
    <div className="scrolls" tabIndex={0}>
      <table>{children}</table>
    </div>
  ),
});

/** Memoized, because parsing a long reference page is slow. */
const Text = memo(({ page, text }: { page: string; text: string }) => (
  <Markdown
    skipHtml
    remarkPlugins={[[remarkGfm, { singleTilde: false }]]}
    rehypePlugins={[[rehypeSlug, { prefix: PREFIX }]]}
    components={componentsOf(page)}
  >
    {/* Raw HTML is dropped, but Markdown has no other line break in a table cell. */ text.replaceAll("<br>", "&#10;")}
  </Markdown>
));

export default function Document({ page, anchor }: { page: string; anchor?: string }) {
  const load = TEXTS[`${DOCS}${page}.md`];
  const text = useQuery({ queryKey: ["manual", page], queryFn: async () => (await load?.()) ?? "" });
  useEffect(() => {
    if (!text.data) return;
    const heading = document.getElementById(PREFIX + anchor);
    if (heading) heading.scrollIntoView();
    else document.getElementById("content")?.scrollTo(0, 0);
  }, [text.data, anchor]);
  if (!load) return <Nothing title="Page not found">The manual has no page named {page}.</Nothing>;
  return (
    <Content className="manual">
      <Answered of={text}>{(text) => <Text page={page} text={text} />}</Answered>
    </Content>
  );
}
