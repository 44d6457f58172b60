/** Other hosts that this person manages. They are those of the site, and those that `sanctum console` knows. */

import { Alert } from "@patternfly/react-core";
import { useQuery } from "@tanstack/react-query";
import { useState } from "react";
import { base, homeClient, isLocal, requestTo, type Schemas } from "../api/client";
import { answerOf } from "./act";
import { FormDialog } from "./dialog";
import { SelectField, TextField } from "./fields";
import { ROLES, targetOf, useSite } from "./site";
import { CodeField } from "./totp";
import { Trouble } from "./trouble";

export interface Known {
  name: string;
  address: string;
}

const here = (name: string) => base.endsWith(`/${name}`);

/** What stands beside this host's own part of that console. */
async function beside<T>(path: string, body?: object): Promise<T> {
  const how = body && {
    method: "POST",
    headers: { "content-type": "application/json" },
    body: JSON.stringify(body),
  };
  const answer = await fetch(`${base}/../${path}`, how);
  if (!answer.ok) throw await answer.json();
  return answer.json();
}

/** The hosts that are known. */
export function useKnown() {
  return useQuery({ queryKey: ["hosts"], queryFn: () => beside<Known[]>("hosts"), enabled: isLocal });
}

export const isThis = ({ name }: Known) => here(name);

/** The services of a site that can issue a token for a purpose. */
const SITE_ROLES: Partial<Record<Schemas["TokenPurpose"], Schemas["ServiceRole"][]>> = {
  disk: ["san"],
  pool: ["san"],
  witness: ["san", "witness"],
};

/** Chooses among the hosts that are known, and has the one that is chosen make a token: nobody carries it over. */
export function Browse({
  label,
  purpose,
  onToken,
}: {
  label: string;
  purpose: Schemas["TokenPurpose"];
  onToken: (token: string) => void;
}) {
  const known = useKnown();
  const [chosen, setChosen] = useState("");
  const [error, setError] = useState<unknown>();
  const services = (useSite().data?.services ?? []).filter(
    ({ role, floating }) => !floating && SITE_ROLES[purpose]?.includes(role),
  );
  const others = [
    ...services.map((one) => [targetOf(one), `${one.host} (${ROLES[one.role]})`] as const),
    ...(known.data ?? [])
      .filter((host) => !isThis(host))
      .map(({ name, address }) => [name, `${name} (${address})`] as const),
  ];
  if (!others.length) return null;
  const choose = async (name: string) => {
    setChosen(name);
    setError(undefined);
    if (!name) return;
    try {
      const made = name.includes("/")
        ? answerOf(homeClient.POST("/api/v1/host/tokens", { body: { purpose }, Request: requestTo(name) }))
        : beside<Schemas["TokenMade"]>(`${name}/api/v1/host/tokens`, { purpose });
      onToken((await made).token);
    } catch (error) {
      setChosen("");
      setError(error);
    }
  };
  return (
    <>
      <SelectField
        label={label}
        value={chosen}
        onChange={(name) => void choose(name)}
        options={[["", "Select a host"], ...others]}
      />
      {error !== undefined && <Trouble error={error} />}
    </>
  );
}

interface Met {
  fingerprint: string;
  known: boolean;
}

/** Makes another host known: who answers at its address is compared by a person before anything is sent. */
export function Connect({ onClose }: { onClose: () => void }) {
  const [name, setName] = useState("");
  const [address, setAddress] = useState("");
  const [user, setUser] = useState("");
  const [password, setPassword] = useState("");
  const [code, setCode] = useState("");
  const [met, setMet] = useState<string>();
  const save = async () => {
    const { fingerprint, known } = await beside<Met>("hosts", {
      name,
      address,
      user,
      password,
      code,
      fingerprint: met,
    });
    setMet(fingerprint);
    return known;
  };
  const move = (address: string) => {
    setAddress(address);
    setMet(undefined);
  };
  return (
    <FormDialog
      title="Add host"
      about="The host is also saved for the command line on this computer."
      save={met ? "Trust and add" : "Get fingerprint"}
      wrong={!name || !address || !user || !password}
      onSave={save}
      onClose={onClose}
    >
      <TextField
        label="Name"
        value={name}
        onChange={setName}
        required
        help="A local name for the host, such as san1."
      />
      <TextField label="Address" value={address} onChange={move} required placeholder="10.0.0.1" />
      <TextField label="User name" value={user} onChange={setUser} required autoComplete="off" />
      <TextField label="Password" type="password" value={password} onChange={setPassword} required autoComplete="off" />
      {met && <CodeField value={code} onChange={setCode} help="Only if you use two-factor authentication." />}
      {met && (
        <Alert isInline variant="warning" title="Verify the host's fingerprint">
          <p className="exact">{met}</p>
          Continue only if this fingerprint matches the one on the host's dashboard or in the output of{" "}
          <span className="exact">sanctum host show</span>.
        </Alert>
      )}
    </FormDialog>
  );
}
