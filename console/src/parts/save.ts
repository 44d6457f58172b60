/** Gives a text or bytes to the browser as a file. */
export function save(name: string, contents: string | Uint8Array<ArrayBuffer> | Blob) {
  const type = typeof contents === "string" ? "text/plain" : "application/octet-stream";
  const url = URL.createObjectURL(new Blob([contents], { type }));
  const link = document.createElement("a");
  link.href = url;
  link.download = name;
  link.click();
  URL.revokeObjectURL(url);
}
