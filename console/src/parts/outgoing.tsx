/** The dialog for the proxy and the trusted certificates of outgoing connections. */

import { api, client, type Schemas } from "../api/client";
import { answerOf } from "./act";
import { FormDialog } from "./dialog";
import { LinesField, TextField } from "./fields";
import { useForm } from "./form";
import { useSite } from "./site";
import { Answered } from "./trouble";

export function Outgoing({ onClose }: { onClose: () => void }) {
  const settings = api.useQuery("get", "/api/v1/outgoing", {}, { gcTime: 0 });
  return <Answered of={settings}>{(settings) => <Form settings={settings} onClose={onClose} />}</Answered>;
}

function Form({ settings, onClose }: { settings: Schemas["OutgoingView"]; onClose: () => void }) {
  const site = useSite();
  const services = site.data?.services ?? [];
  const { values, bind } = useForm({
    proxy: settings.proxy ?? "",
    user: settings.proxy_user ?? "",
    password: "",
    direct: settings.no_proxy.join(", "),
    ca: settings.ca ?? "",
  });
  const save = async () => {
    const { proxy, user, password, direct, ca } = values;
    const options = { proxy_user: user, proxy_password: password || undefined, no_proxy: [direct] };
    const body = { proxy, ca, whole_site: true, ...(proxy.trim() && options) };
    return answerOf(client.PATCH("/api/v1/outgoing", { body }));
  };
  return (
    <FormDialog title="Outgoing connections" save="Save" onSave={save} onClose={onClose}>
      <p>
        For backups, alerts, LDAP servers, downloads and the branch cache
        {services.length > 0 && ", on all hosts of the site"}.
      </p>
      <TextField label="HTTP proxy" {...bind("proxy")} placeholder="http://proxy.example.com:3128" />
      {values.proxy.trim() && (
        <>
          <TextField label="Proxy user" {...bind("user")} autoComplete="off" />
          <TextField
            label="Proxy password"
            {...bind("password")}
            type="password"
            autoComplete="new-password"
            placeholder={settings.proxy_user ? "Unchanged" : ""}
          />
          <TextField
            label="No proxy for"
            {...bind("direct")}
            help="Domains, addresses and networks, separated by commas."
          />
        </>
      )}
      <LinesField
        label="Trusted certificates"
        {...bind("ca")}
        help="PEM certificates of authorities or servers, in addition to the system's."
      />
    </FormDialog>
  );
}
