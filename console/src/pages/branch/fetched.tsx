/** What programs of this host have asked for: where it came from, and why it was not shared. */

import { Button, Modal, ModalBody, ModalHeader, Stack, StackItem } from "@patternfly/react-core";
import { useId, useState } from "react";
import { api, type Schemas } from "../../api/client";
import { Brief } from "../../parts/details";
import { Facts } from "../../parts/facts";
import { Listing } from "../../parts/listing";
import { Sources } from "../../parts/sources";
import { Answered } from "../../parts/trouble";
import { View } from "../../parts/view";
import { bytes, moment, some } from "../../parts/words";

type Fetched = Schemas["Fetched"];

/** So many are shown at first. */
const LATEST = 200;

export default function Contents() {
  const [limit, setLimit] = useState<number | undefined>(LATEST);
  const query = limit === undefined ? {} : { limit };
  const fetched = api.useQuery("get", "/api/v1/branch/fetched", { params: { query } }, { refetchInterval: 5000 });
  const [shown, setShown] = useState<string>();
  const open = fetched.data?.find(({ url }) => url === shown);
  return (
    <View
      title="Downloads"
      about="Content that local applications have requested since the service started, newest first."
    >
      <Answered of={fetched}>
        {(fetched) => (
          <>
            <Listing
              label="downloads"
              rows={fetched}
              keyOf={({ url }) => url}
              columns={[
                {
                  title: "URL",
                  by: ({ url }) => url,
                  cell: ({ url }) => (
                    <Button variant="link" isInline className="exact" onClick={() => setShown(url)}>
                      {url}
                    </Button>
                  ),
                },
                {
                  title: "Last requested",
                  by: ({ at }) => at,
                  cell: ({ at, times }) => (
                    <>
                      {moment(at)}
                      {times > 1 && <div>{times} requests</div>}
                    </>
                  ),
                },
                { title: "Size", by: (each) => each.bytes, cell: (each) => bytes(each.bytes) },
                { title: "Sources", cell: ({ from }) => <Sources figures={from} /> },
                {
                  title: "Cacheable",
                  by: ({ not_shared }) => not_shared ?? "",
                  cell: ({ not_shared }) => (not_shared ? <Brief text={`No: ${not_shared}`} /> : "Yes"),
                },
              ]}
              empty="Configure applications to use the HTTP proxy that is listed on the Overview page."
            />
            {fetched.length === limit && (
              <Button variant="secondary" className="below" onClick={() => setLimit(undefined)}>
                Show all
              </Button>
            )}
          </>
        )}
      </Answered>
      {open && <Details fetched={open} onClose={() => setShown(undefined)} />}
    </View>
  );
}

function Details({ fetched, onClose }: { fetched: Fetched; onClose: () => void }) {
  const label = useId();
  const { segments, segments_all: all } = fetched;
  return (
    <Modal isOpen variant="large" aria-labelledby={label} onClose={onClose}>
      <ModalHeader title={fetched.url} labelId={label} />
      <ModalBody tabIndex={0} aria-label={fetched.url}>
        <Stack hasGutter>
          <StackItem>
            <Sources figures={fetched.from} all />
          </StackItem>
          <StackItem>
            <Facts
              facts={[
                ["Size", bytes(fetched.bytes)],
                ["Requests", fetched.times],
                ["Content information received", bytes(fetched.from.hashes)],
                ["Not cacheable because", fetched.not_shared],
                ["Segments", all > segments.length ? `${all} (first ${segments.length} shown)` : all],
              ]}
            />
          </StackItem>
          {segments.length > 0 && (
            <StackItem>
              <Listing
                label="segments"
                rows={segments}
                keyOf={({ id }) => id}
                columns={[
                  { title: "Segment ID", cell: ({ id }) => <span className="exact">{id}</span> },
                  {
                    title: "Cached locally",
                    by: ({ held, blocks }) => held / blocks,
                    cell: ({ held, blocks }) => <span className="whole">{`${held} of ${some(blocks, "block")}`}</span>,
                  },
                ]}
                empty=""
              />
            </StackItem>
          )}
        </Stack>
      </ModalBody>
    </Modal>
  );
}
