import { useQuery } from "@tanstack/react-query";
import { client } from "../api/client";
import { answerOf } from "./act";

/** Milliseconds between two requests, and the longest wait for a response. */
const REFRESH = 2000;
const TIMEOUT = 8000;

/** The status of this host's gateway group; `null` if the host does not use Ceph. */
export const useGateways = () =>
  useQuery({
    queryKey: ["gateways"],
    queryFn: async () => {
      const request = client.GET("/api/v1/gateways", { signal: AbortSignal.timeout(TIMEOUT) });
      return (await request).response.status === 404 ? null : answerOf(request);
    },
    refetchInterval: ({ state }) => (state.data === null ? false : REFRESH),
  });
