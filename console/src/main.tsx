import "@patternfly/react-core/dist/styles/base.css";
import { QueryClient, QueryClientProvider } from "@tanstack/react-query";
import { StrictMode } from "react";
import { createRoot } from "react-dom/client";
import { prefetch } from "./api/prefetch";
import { App } from "./app";
import { NotesAbove } from "./parts/act";
import "./console.css";

const queries = new QueryClient({
  defaultOptions: {
    // What is known is shown at once, and asked for again behind it.
    queries: { retry: false, staleTime: 1000, refetchOnWindowFocus: true },
  },
});
prefetch(queries);

const root = document.getElementById("root");
if (root) {
  createRoot(root).render(
    <StrictMode>
      <QueryClientProvider client={queries}>
        <NotesAbove>
          <App />
        </NotesAbove>
      </QueryClientProvider>
    </StrictMode>,
  );
}
