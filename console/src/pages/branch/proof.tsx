/** What makes a server known to branches: the key of its hashes, and its certificate. */

import { Button, Card, CardBody, CardTitle, Grid, GridItem } from "@patternfly/react-core";
import { useState } from "react";
import { api, client, type Schemas } from "../../api/client";
import { answerOf } from "../../parts/act";
import { FormDialog } from "../../parts/dialog";
import { ChoiceField, TextField } from "../../parts/fields";
import { save } from "../../parts/save";
import { Answered } from "../../parts/trouble";
import { UploadField } from "../../parts/upload";
import { textOf } from "../../parts/words";

/** As the service wants it. */
const PASSPHRASE_CHARS = 8;

const wrongPassphrase = (text: string) =>
  text !== "" && text.length < PASSPHRASE_CHARS && `at least ${PASSPHRASE_CHARS} characters`;

export function Proof() {
  const certificate = api.useQuery("get", "/api/v1/branch/certificate");
  const [open, setOpen] = useState<"key" | "export" | "certificate" | "pair">();
  const close = () => setOpen(undefined);
  return (
    <Grid hasGutter>
      <GridItem lg={6}>
        <Card isFullHeight>
          <CardTitle component="h2">Key of the hashes</CardTitle>
          <CardBody>
            Servers with the same content and the same key give the same hashes: their branches share what comes from
            any of them.
            <div className="below actions">
              <Button variant="secondary" onClick={() => setOpen("export")}>
                Export the key
              </Button>
              <Button variant="secondary" onClick={() => setOpen("key")}>
                Set another key
              </Button>
            </div>
          </CardBody>
        </Card>
      </GridItem>
      <GridItem lg={6}>
        <Card isFullHeight>
          <CardTitle component="h2">Certificate</CardTitle>
          <CardBody>
            For HTTPS, and for offers to the hosted cache. Clients know it by its thumbprint:
            <Answered of={certificate}>
              {({ thumbprint, certificate }) => (
                <>
                  <pre className="exact below">{thumbprint}</pre>
                  <div className="below actions">
                    <Button variant="secondary" onClick={() => save("certificate.pem", certificate)}>
                      Save it
                    </Button>
                    <Button variant="secondary" onClick={() => setOpen("pair")}>
                      Export with its key
                    </Button>
                    <Button variant="secondary" onClick={() => setOpen("certificate")}>
                      Set another certificate
                    </Button>
                  </div>
                </>
              )}
            </Answered>
          </CardBody>
        </Card>
      </GridItem>
      {open === "key" && <SetKey onClose={close} />}
      {open === "export" && <ExportKey onClose={close} />}
      {open === "certificate" && <SetCertificate onClose={close} />}
      {open === "pair" && <ExportPair onClose={close} />}
    </Grid>
  );
}

interface Props {
  onClose: () => void;
}

async function base64Of(file: File): Promise<string> {
  const bytes = new Uint8Array(await file.arrayBuffer());
  return btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join(""));
}

function SetKey({ onClose }: Props) {
  const [from, setFrom] = useState<Schemas["KeyChange"]["from"]>("random");
  const [passphrase, setPassphrase] = useState("");
  const [file, setFile] = useState<File>();
  const put = async () => {
    const key = (): Promise<Schemas["KeyChange"]> | Schemas["KeyChange"] => {
      if (from === "random") return { from };
      if (from === "passphrase" || !file) return { from: "passphrase", passphrase };
      return base64Of(file).then((key) => ({ from, key, passphrase }));
    };
    return answerOf(client.PUT("/api/v1/branch/key", { body: await key() }));
  };
  return (
    <FormDialog
      title="Set another key"
      about="All hashes are made anew, and branches fetch everything once more."
      save="Set key"
      wrong={from === "exported" ? !passphrase || !file : from === "passphrase" && passphrase.length < PASSPHRASE_CHARS}
      onSave={put}
      onClose={onClose}
    >
      <ChoiceField
        label="Key"
        value={from}
        onChange={setFrom}
        options={[
          ["random", "One of chance"],
          ["passphrase", "Made of a passphrase", "The same on every server that is given it, also on Windows."],
          ["exported", "That of another server", "From the file that it has exported."],
        ]}
      />
      {from === "exported" && <UploadField label="Exported key" value={file} onChange={setFile} />}
      {from !== "random" && (
        <TextField
          label="Passphrase"
          type="password"
          value={passphrase}
          onChange={setPassphrase}
          wrong={from === "passphrase" && wrongPassphrase(passphrase)}
          help={from === "passphrase" ? "Who knows it can read what branches keep: make it long." : undefined}
          autoComplete="off"
          required
        />
      )}
    </FormDialog>
  );
}

function ExportKey({ onClose }: Props) {
  const [passphrase, setPassphrase] = useState("");
  const take = async () => {
    const { key } = await answerOf(client.POST("/api/v1/branch/key/export", { body: { passphrase } }));
    save(
      "branch.key",
      Uint8Array.from(atob(key), (character) => character.charCodeAt(0)),
    );
  };
  return (
    <FormDialog
      title="Export the key"
      about="For other servers with the same content, also those of Windows."
      save="Save as a file"
      wrong={passphrase.length < PASSPHRASE_CHARS}
      onSave={take}
      onClose={onClose}
    >
      <TextField
        label="Passphrase"
        type="password"
        value={passphrase}
        onChange={setPassphrase}
        wrong={wrongPassphrase(passphrase)}
        help="The file is encrypted under it. One that can be guessed protects nothing."
        autoComplete="new-password"
        required
      />
    </FormDialog>
  );
}

function SetCertificate({ onClose }: Props) {
  const [file, setFile] = useState<File>();
  const put = async () => {
    const pem = file ? await textOf(file) : "";
    return answerOf(client.PUT("/api/v1/branch/certificate", { body: { pem } }));
  };
  return (
    <FormDialog
      title="Set another certificate"
      about="Clients that know this one by its thumbprint refuse the new one until they are told."
      save="Set certificate"
      wrong={!file}
      onSave={put}
      onClose={onClose}
    >
      <UploadField label="Certificate and key" value={file} onChange={setFile} help="Both in one file, as PEM." />
    </FormDialog>
  );
}

function ExportPair({ onClose }: Props) {
  const take = async () => {
    const { pem } = await answerOf(client.POST("/api/v1/branch/certificate/export"));
    save("certificate-with-key.pem", pem);
  };
  return (
    <FormDialog
      title="Export the certificate with its key"
      about="The key is not encrypted: who has the file can pretend to be this server."
      save="Save as a file"
      onSave={take}
      onClose={onClose}
    />
  );
}
