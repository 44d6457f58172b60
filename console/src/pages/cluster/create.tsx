/** Makes a cluster of this host and others. */

import { Button, Form, Stack, Title, Wizard, WizardStep } from "@patternfly/react-core";
import { type ReactNode, useState } from "react";
import { Link, Redirect, useLocation } from "wouter";
import { api, client, type Schemas } from "../../api/client";
import { answerOf } from "../../parts/act";
import { Facts } from "../../parts/facts";
import { SelectField, TextField } from "../../parts/fields";
import { Browse } from "../../parts/hosts";
import { labelOf } from "../../parts/labels";
import { Process } from "../../parts/process";
import { useReview } from "../../parts/review";
import { Trouble } from "../../parts/trouble";
import { View } from "../../parts/view";
import { isNetwork } from "../../parts/words";
import { Validate } from "../validation";
import { useCreation } from "./creation";
import { Reach } from "./reach";
import { wrongToken } from "./token";

export const SENSITIVITIES = [
  ["fast", "Fast (1 s): nodes in one rack"],
  ["normal", "Normal (3 s): tolerates brief pauses"],
  ["wide", "Relaxed (8 s): nodes at different sites"],
] as [Schemas["Sensitivity"], string][];

const wrongAddress = (address: string) =>
  address !== "" && !isNetwork(address) && "Include the prefix length, such as 10.0.0.100/24.";

export function Create() {
  const host = api.useQuery("get", "/api/v1/host");
  const [, go] = useLocation();
  const [nodes, setNodes] = useState([""]);
  const [witness, setWitness] = useState("");
  const [name, setName] = useState("");
  const [address, setAddress] = useState("");
  const [sensitivity, setSensitivity] = useState<Schemas["Sensitivity"]>("normal");
  const tokens = nodes.map((token) => token.trim()).filter(Boolean);
  const wrong = tokens.some((token) => wrongToken(token, "join")) || Boolean(wrongToken(witness, "witness"));
  const step = (id: string, title: string, fields: ReactNode, stop: boolean) => (
    <WizardStep key={id} id={id} name={title} footer={{ isNextDisabled: stop }}>
      <Title headingLevel="h2">{title}</Title>
      {fields}
    </WizardStep>
  );
  // The tests have a form of their own, which cannot be in another one.
  const form = (fields: ReactNode) => <Form onSubmit={(event) => event.preventDefault()}>{fields}</Form>;
  const body = {
    name,
    sensitivity,
    nodes: tokens,
    addresses: address ? [address] : [],
    ...(witness && { witness: witness.trim() }),
  };
  const [sent, setSent] = useState(false);
  const { data, refetch, isFetchedAfterMount } = useCreation(sent);
  const create = async () => {
    setSent(true);
    try {
      await answerOf(client.POST("/api/v1/cluster", { body }));
    } finally {
      await refetch();
      setSent(false);
    }
  };
  const review = useReview("Create cluster", create);
  const creation = isFetchedAfterMount ? data?.creation : undefined;
  // The wizard stays during its own request, so that a refusal keeps the entered values.
  if (!sent && creation && !creation.problem) return <Redirect to="/creation" replace />;
  return (
    <View title="Create cluster" about={<Link href="/">Cluster</Link>}>
      {host.data?.listen.length === 0 && <Reach />}
      <Wizard
        isVisitRequired
        onStepChange={review.reset}
        className="steps"
        navAriaLabel="Steps"
        onClose={() => go("/")}
      >
        {step(
          "hosts",
          "Hosts",
          form(
            <>
              <p>
                This host is the first node. For each additional node, paste a join token. Create the token on that
                host's Cluster page or with <span className="exact">sanctum host token --for join</span>
              </p>
              <Browse
                label="Add a known host as a node"
                purpose="join"
                onToken={(token) => setNodes([...nodes.filter(Boolean), token])}
              />
              {nodes.map((token, place) => (
                <TextField
                  // biome-ignore lint/suspicious/noArrayIndexKey: fields have no identity but their place
                  key={place}
                  label={`Join token of node ${place + 2}`}
                  value={token}
                  onChange={(token) => setNodes(nodes.map((each, at) => (at === place ? token : each)))}
                  wrong={wrongToken(token, "join")}
                  autoComplete="off"
                />
              ))}
              <div>
                <Button variant="link" isInline onClick={() => setNodes([...nodes, ""])}>
                  Add another node
                </Button>
              </div>
              <Browse label="Use a known host as the witness" purpose="witness" onToken={setWitness} />
              <TextField
                label="Witness token"
                value={witness}
                onChange={setWitness}
                wrong={wrongToken(witness, "witness")}
                help="The witness is a host outside the cluster, usually the SAN. It breaks the tie when two nodes lose contact."
                autoComplete="off"
              />
            </>,
          ),
          wrong,
        )}
        {step("validate", "Validate", <Validate tokens={tokens} />, false)}
        {step(
          "name",
          "Name and address",
          form(
            <>
              <TextField label="Name" value={name} onChange={setName} required />
              <TextField
                label="Cluster address"
                value={address}
                onChange={setAddress}
                placeholder="10.0.0.100/24"
                help="Optional: an unused IP address for managing the cluster. It fails over between nodes."
                wrong={wrongAddress(address)}
              />
              <SelectField
                label="Heartbeat timeout"
                value={sensitivity}
                onChange={(value) => setSensitivity(value as Schemas["Sensitivity"])}
                options={SENSITIVITIES}
              />
            </>,
          ),
          !name.trim() || Boolean(wrongAddress(address)),
        )}
        <WizardStep id="review" name="Review" footer={review.footer}>
          <Stack hasGutter>
            <Title headingLevel="h2">Review</Title>
            <Facts
              facts={[
                ["Name", name],
                ["Cluster address", address || "None"],
                ["Nodes", `${tokens.length + 1}, including this host`],
                ["Witness", witness ? "Yes" : "None: losing half of the nodes stops the cluster"],
                ["Heartbeat timeout", labelOf(sensitivity)],
              ]}
            />
            {creation?.current_step && <Process report={creation.report} current={creation.current_step} />}
            {review.error !== undefined && <Trouble error={review.error} />}
          </Stack>
        </WizardStep>
      </Wizard>
    </View>
  );
}
