<?php
// The cache of Symfony with tags, and a namespace as the framework generates it. See README.md.

require "Symfony/Component/Cache/autoload.php";

$redis = new Redis();
$redis->connect(getenv("HOST"), (int) getenv("PORT"));
$cache = new Symfony\Component\Cache\Adapter\RedisTagAwareAdapter($redis, "x7Gk2mQp9a");

for ($number = (int) getenv("FIRST"); !file_exists("stop"); $number++) {
    $names = ["product_$number", "price_$number", "page_$number"];
    foreach ($names as $name) {
        $cache->save($cache->getItem($name)->set("data-$number")->tag("shop_$number"));
    }
    $data = $cache->getItem($names[0])->get();
    $cache->invalidateTags(["shop_$number"]);
    if (array_filter($names, [$cache, "hasItem"])) {
        throw new Exception("a stale entry of round $number");
    }
    file_put_contents("events", "sent $number\ndone $number $data\n", FILE_APPEND);
    usleep(30000);
}
