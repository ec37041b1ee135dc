<?php
// GET lists the products. POST buys one.
$db = pg_connect('host=db user=postgres password=' . file_get_contents('/run/secrets/password'));
if (isset($_POST['buy'])) {
    $sold = pg_query_params($db, 'update products set stock = stock - 1 where name = $1 and stock > 0', [$_POST['buy']]);
    http_response_code(pg_affected_rows($sold) ? 200 : 409);
}
echo '<h1>', htmlspecialchars(getenv('MARKET_NAME')), "</h1><form method=post>\n";
foreach (pg_fetch_all(pg_query($db, 'select * from products order by name')) as $product) {
    $name = htmlspecialchars($product['name']);
    echo "<p>$name: {$product['stock']} left <button name=buy value=\"$name\">Buy</button>\n";
}
