//! Numbers that the implementation has to reproduce, in hexadecimal digits. Those of Windows come from
//! a server of it; all others were computed from the published rules by other programs.

/// A server's key that Windows made.
pub(crate) const WINDOWS_KEY: &str =
    "2a3d73eb435e9f2b8a344267e7467a3c7385c6e055e2b4d30dfec7c38b0ed72c";
/// Its hash for version 1.0.
pub(crate) const WINDOWS_SECRET_V1: &str =
    "7e7808bc36d0dd67f344928421614399497f0e85149f6f2bc4dd7b7856acc1a1";
/// Its hash for version 2.0.
pub(crate) const WINDOWS_SECRET_V2: &str =
    "68e8229a3f1d6c7fe9b3f75911c3f18c9086785177afd73f7d22615570a0e7cc";
/// Content information 1.0 that Windows made of 99,710 bytes.
pub(crate) const WINDOWS_V1: &str = "\
    00010c80000000000000000000000100000000000000000000007e85010000000100d8d976354a4872e925761803\
    f458d9daaa67f8e31c630fb74e6a312ef8a25aba11afc0d7949243f94f9c1fab35d9fd1e331fcf7811a2e01d3587\
    b38d770a29e20200000073c18ab8549110f8e90e71bbc3ab2aa8c44d13f4929499255b660f24ec77800b974bdd65\
    567fdeeccdafe457a9503b4548f66ed3b188dcfda0ac382b09711acc";
/// The identifier of its segment.
pub(crate) const WINDOWS_V1_ID: &str =
    "491b217dbee2b5f12ca79b015e06f4bbe64f9745bad7867aef17de59927edce9";
/// Content information 2.0 of the same bytes.
pub(crate) const WINDOWS_V2: &str = "\
    000204000000000000000000000000000000000000000000000000000000000000000088000099dee0d0c358e268\
    4b62330d32b5f1978724a0d0a52bdc5e781fae71ff57a8be3dd458037ed404116bb616d9b14116088520c47cdc50\
    abcea3fae188a98ea22df3c00000eba03381d0d0cb74f4b613d8210f37f002a06f3910586096a130d34398c08e66\
    d7bcb8b6eb7783e4f807647b63f146b52f4ac89ccc7abf5fa11acafc2acf5028586c";
/// The identifier of its first segment.
pub(crate) const WINDOWS_V2_ID_0: &str =
    "3371bbeaddb62353adcef970a06fdf65001e0421f4c7108276b0c37a9f9ec10f";
/// The identifier of its second segment.
pub(crate) const WINDOWS_V2_ID_1: &str =
    "d7e924425e8f4f88f01dc6a9bb1bc37be113ec7917c745d4965c2b55fa163a6e";
/// The hash of the key `no more secrets` for version 1.0.
pub(crate) const SECRET_V1: &str =
    "5ae6569b5de55b1cb15d1d893b3ffdeafc9b1c00aab131844c36730d6d2fa091";
/// Content information 1.0 of 128,000 bytes.
pub(crate) const SMALL_V1: &str = "\
    00010c800000000000000000000001000000000000000000000000f40100000001003b66265cfba3885fbfa4220f\
    ad2c9a8b46b9f885296f7ba47ae9d8c19d0c97ebea7724426f337892f32d7df42e6b3414d78af958e3f9ec4c8c6d\
    979043e654e902000000b9309a4e3616e7589d3df18ee90be35d470309aadb0e396adadf6515e9772ca2d4dbb28b\
    6de3c0145f7e0f48ee22bd146d52c93fbf52b4e5aa834b7784343772";
/// Its identifier.
pub(crate) const SMALL_V1_ID: &str =
    "ba40cbe777db6092595c521d9f6a2f7e81e60ffc88d04cdd0dc607dad411fb2a";
/// The segment's secret with SHA-384.
pub(crate) const SMALL_384_SECRET: &str = "\
    16f251fb88ac5bf1a73a28e6755b40056265900dd0d239f5a52023ba490b476c0c4bcd01c789a764c47377232a83\
    fdb0";
/// Its identifier with SHA-384.
pub(crate) const SMALL_384_ID: &str = "\
    7d5889ac673cfa9b4ffb49eb0d78fb71c56b2f82589c5f22fa33aabb4624c6373e2bc6d57d2355f306fb8c689c50\
    43c1";
/// The segment's secret with SHA-512.
pub(crate) const SMALL_512_SECRET: &str = "\
    b81fa66826c0d190ad8c2b6af3ffbb10b1c7e050bfac9f2764c0716be6da7bbafc387ad63a030d4662ece1361150\
    dd27f59f1726161eca40622a6fc514a66cde";
/// Its identifier with SHA-512.
pub(crate) const SMALL_512_ID: &str = "\
    2812b27940c2cb8ff5a3d72cf9666acaa339c23123c6051b9af3bd1a63bf87cc1378a21bf52f818869f9915f6524\
    f4f1b9aeb36204a0e17ef693db141f7efdf9";
/// Hash of data, secret and identifier of both segments of 40 MiB and a byte, in version 1.0.
pub(crate) const LONG_V1: [[&str; 3]; 2] = [
    [
        "2dd6a85c76db91fbb45f569f08af23760f6e765a6f6e0ea20d71925be29ffc10",
        "b4dc83714d447d220f75d54c5af7393397518703c1b58ed30facede4a67ad5ef",
        "b28e94158ef43d35f4f446625047996d26d9f3f3ad6ae7c3fb5156f34fb60ccb",
    ],
    [
        "71f8ede5dc6301351be4428da6bd60e7636bcb8839f88bfbadba113f08c824a4",
        "7a4bdc5fa647d15b4b0264ab1afc7c7af3690289775eed4ebc6d28cbbbd4ab86",
        "07770a19995b9424dbb9c917d6b219afa8eb86e0a76ab16273ec44e484b24e4f",
    ],
];
/// The hash of the key for version 2.0.
pub(crate) const SECRET_V2: &str =
    "de5336e19c45891368f48e9dd5d7642a828c4fbd83e1c9fecf0eb80542b0c33d";
/// Content information 2.0 of 193,536 bytes in three segments.
pub(crate) const THREE_V2: &str = "\
    0002040000000000000000000000000000000000000000000000000000000000000000cc0000f000d435e731d9de\
    cf9729e496b34d3587e36628b211406208a71f841083b4491c14d5b85f8f7ea90ba10484c3873cce99dcf2607f7f\
    ba51c0a46f8b580471d11bea0001540077e92f0e328038180fa375ea55c6954e8b278a14d855031f2f2abfdc7113\
    ea1fd3199bbd0326999a2e86823b394ab01117242301d22859fec604b187041cfbfb0000b000967435f97cdbf46e\
    a05a3668ea96a2a8c70a1c432bac35a9d96d2f235e8c0a1f4acc55ee48eb6bbda3e3b19415af491a39845c07ceee\
    4a54308dc2c30d01e6b7";
/// The identifier of the first.
pub(crate) const THREE_V2_ID_0: &str =
    "a13843465e6c658953a70d0e3aa33ae8696cd92a69a0fd2b8162616ef77e6b55";
/// The identifier of the second.
pub(crate) const THREE_V2_ID_1: &str =
    "db3ab55fb5aa93464c21be44a6df31971d1c48cc1fc99f98900eb259f3259327";
/// The identifier of the third.
pub(crate) const THREE_V2_ID_2: &str =
    "aae6583d5f3f779f7bdc2123b8221449e86ae91fa9fd7e18e3efdb31ee4c0c64";
/// The same for bytes 102,400 to 112,639.
pub(crate) const RANGE_V2: &str = "\
    000204000000000000f00000000000000000010000a000000000000000280000000000440001540077e92f0e3280\
    38180fa375ea55c6954e8b278a14d855031f2f2abfdc7113ea1fd3199bbd0326999a2e86823b394ab01117242301\
    d22859fec604b187041cfbfb";
/// Content information 1.0 of 40 bytes.
pub(crate) const FORTY_V1: &str = "\
    00010c80000000000000000000000100000000000000000000002800000000000100689ec2c20bd4356bff2a22a2\
    8a44beae59be452db1a5e43b01e1488a7a2296eda5a5b6794158752d48543ab9b25b87b8d36126c26f57ea807c1e\
    3e4b61d3968e010000005faa4eec3611556812c2d74b437c8c49add3f910f10063d801441f7d75cd5e3b";
/// The hash of its block.
pub(crate) const FORTY_BLOCK: &str =
    "5faa4eec3611556812c2d74b437c8c49add3f910f10063d801441f7d75cd5e3b";
/// The hash of its segment.
pub(crate) const FORTY_HASH: &str =
    "689ec2c20bd4356bff2a22a28a44beae59be452db1a5e43b01e1488a7a2296ed";
/// The secret of its segment.
pub(crate) const FORTY_SECRET: &str =
    "a5a5b6794158752d48543ab9b25b87b8d36126c26f57ea807c1e3e4b61d3968e";
/// The identifier of its segment.
pub(crate) const FORTY_ID: &str =
    "a07e626309fdae2402ed68c3976fe34b4b3666a03a208bac73e9c49c510d152d";
/// MSG_NEGO_REQ.
pub(crate) const NEGO_REQ: &str = "000000010000000000000018000000000000000100000002";
/// MSG_NEGO_RESP.
pub(crate) const NEGO_RESP: &str = "00000018000000010000000100000018000000000000000100000002";
/// MSG_GETBLKLIST.
pub(crate) const GETBLKLIST: &str = "\
    0000000100000002000000480000000100000020a07e626309fdae2402ed68c3976fe34b4b3666a03a208bac73e9\
    c49c510d152d0000000200000000000000040000000a00000001";
/// MSG_BLKLIST.
pub(crate) const BLKLIST: &str = "\
    000000440000000100000004000000440000000000000020a07e626309fdae2402ed68c3976fe34b4b3666a03a20\
    8bac73e9c49c510d152d00000001000000000000000300000000";
/// MSG_BLKLIST of nothing.
pub(crate) const BLKLIST_EMPTY: &str = "\
    0000003c00000001000000040000003c0000000000000020a07e626309fdae2402ed68c3976fe34b4b3666a03a20\
    8bac73e9c49c510d152d0000000000000000";
/// MSG_GETBLKS.
pub(crate) const GETBLKS: &str = "\
    0000000100000003000000440000000100000020a07e626309fdae2402ed68c3976fe34b4b3666a03a208bac73e9\
    c49c510d152d00000001000000000000000100000000";
/// MSG_BLK with AES-128.
pub(crate) const BLK_128: &str = "\
    000000880000000100000005000000880000000100000020a07e626309fdae2402ed68c3976fe34b4b3666a03a20\
    8bac73e9c49c510d152d000000000000000000000030d74fe698857a9a05c11924f8907130bd175d7343de2b16d3\
    8104848e9ce1e39ddaef2d65faf7b9e8b01dba7fe0a5aecc0000000000000010000102030405060708090a0b0c0d\
    0e0f";
/// MSG_BLK with AES-192.
pub(crate) const BLK_192: &str = "\
    000000880000000100000005000000880000000200000020a07e626309fdae2402ed68c3976fe34b4b3666a03a20\
    8bac73e9c49c510d152d0000000000000000000000306a272b96339e978bba34e710b0c765917531aa3fe69433b3\
    f6236896938db97019714c671138156e29e2dd8a8c6772f80000000000000010000102030405060708090a0b0c0d\
    0e0f";
/// MSG_BLK with AES-256.
pub(crate) const BLK_256: &str = "\
    000000880000000100000005000000880000000300000020a07e626309fdae2402ed68c3976fe34b4b3666a03a20\
    8bac73e9c49c510d152d000000000000000000000030e7cf8cca7cc1c681d6b4e2b03433706a179539d0137c4fde\
    8d693a9c19e9363e3e5050c834f5ca22636880bbbb797a440000000000000010000102030405060708090a0b0c0d\
    0e0f";
/// MSG_BLK of a block that is not there.
pub(crate) const BLK_ABSENT: &str = "\
    000000480000000100000005000000480000000000000020a07e626309fdae2402ed68c3976fe34b4b3666a03a20\
    8bac73e9c49c510d152d0000000000000000000000000000000000000000";
/// MSG_GETSEGLIST.
pub(crate) const GETSEGLIST: &str = "\
    0000000200000006000000700000000100112233445566778899aabbccddeeff0000000200000020a07e626309fd\
    ae2402ed68c3976fe34b4b3666a03a208bac73e9c49c510d152d0000002000000000000000000000000000000000\
    0000000000000000000000000000000000000000";
/// MSG_SEGLIST.
pub(crate) const SEGLIST: &str = "\
    000000380000000200000007000000380000000000112233445566778899aabbccddeeff00000001000000000000\
    0001000000080001030100701700";
/// INITIAL_OFFER.
pub(crate) const INITIAL_OFFER: &str = "\
    00010001000000000050000000000000a07e626309fdae2402ed68c3976fe34b4b3666a03a208bac73e9c49c510d\
    152d";
/// SEGMENT_INFO.
pub(crate) const SEGMENT_INFO: &str = "\
    0001000200000000005000000000000057696e494e657400000000000000000000010c8000000000000028000000\
    0100000000000000000000002800000000000100689ec2c20bd4356bff2a22a28a44beae59be452db1a5e43b01e1\
    488a7a2296eda5a5b6794158752d48543ab9b25b87b8d36126c26f57ea807c1e3e4b61d3968e010000005faa4eec\
    3611556812c2d74b437c8c49add3f910f10063d801441f7d75cd5e3b";
/// BATCHED_OFFER.
pub(crate) const BATCHED_OFFER: &str = "\
    000200030000000000500000000000000001000000000028001057696e494e657400000000000000000001a07e62\
    6309fdae2402ed68c3976fe34b4b3666a03a208bac73e9c49c510d152d";
/// The scopes of a probe of version 2 for the three segments of [`THREE_V2`].
pub(crate) const THREE_SCOPE: &str = "\
    ACADoThDRl5sZYlTpw0OOqM66Gls2SppoP0rgWJhbvd+a1XbOrVftaqTRkwhvkSm3zGXHRxIzB/Jn5iQDrJZ8yWTJ6rm\
    WD1fP3efe9whI7giFEnoaukfqf1+GOPv2zHuTAxk";
/// Published scopes of a probe of version 2: twice the same identifier.
pub(crate) const PUBLISHED_SCOPE: &str = "\
    ACACI74aAQAAAAAwHRoBAAAAAEEAQQBEAHkAZwBNAE0AMQAjvhoBAAAAADAdGgEAAAAAQQBBAEQAeQBnAE0ATQAxAA==";
/// That identifier.
pub(crate) const PUBLISHED_ID: &str =
    "23be1a0100000000301d1a0100000000410041004400790067004d004d003100";
/// Published ages: 10 minutes each of the first and the third segment.
pub(crate) const PUBLISHED_AGES: &str = "AAEDAgBg6gACYOoA";
/// A request for hashes of version 1.
pub(crate) const SMB_V1: &str = "010000000100000001000000000001000000000000000000";
/// A request for hashes of version 2.
pub(crate) const SMB_V2: &str = "010000000200000002000000000010000000000000000000";
/// The hash of the key that `no more secrets` gives as a passphrase.
pub(crate) const PASSPHRASE_SECRET: &str =
    "252cee11757e72cdb14bb9943283b30dde4cdfeeb46adc51fd09c43a85edbfc5";
/// The key `no more secrets`, exported under `Passw0rd!`.
pub(crate) const EXPORTED_KEY: &str = "\
    92b0868c2c1b72c6ad1002ef30a9cd9d528e7478d69e276020df7fbd0fe24697e6386f9bc348f6267491addf207a\
    e126";
