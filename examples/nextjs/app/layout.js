import "./style.css";

export const metadata = { title: "Documents" };

export default function Layout({ children }) {
  return (
    <html lang="en">
      <body>{children}</body>
    </html>
  );
}
